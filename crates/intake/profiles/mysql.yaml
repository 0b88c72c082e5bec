# The JSON of MySQL Enterprise Audit. The generic profile reads its time.
name: mysql
when: {class: [connection, general, table_access, message, audit], event: true, connection_id: true}
actor: [[login.user, account.user]]
action: [general_data.sql_command, event]
result:
  - path: [connection_data.status, general_data.status]
    map: {'0': success, '1044': denied, '1095': denied, '1142': denied, '1143': denied,
      '1227': denied, '1370': denied, '1410': denied, '*': failure}
  - {when: [{class: [table_access, message, audit]}, {event: disconnect}], value: ''}
target: {path: [table_access_data.db, table_access_data.table], join: .}
address: [login.ip, account.host]
