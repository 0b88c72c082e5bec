# The JSON of MySQL Enterprise Audit. The generic profile reads its time.
name: mysql
when: {class: [connection, general, table_access, message, audit], event: true, connection_id: true}
actor: [[login.user, account.user]]
action: [general_data.sql_command, event]
result:
  path: [connection_data.status, general_data.status]
  map: {'0': success, '1044': denied, '1142': denied, '1143': denied, '1227': denied, '*': failure}
target: {path: [table_access_data.db, table_access_data.table], join: .}
address: [login.ip, account.host]
