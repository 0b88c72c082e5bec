# PostgreSQL with pgAudit, as jsonlog, as csvlog, and from CloudNativePG. pgAudit logs a statement
# before it runs, so its lines have no result.
name: pgaudit
roots: [record]
columns: [log_time, user_name, database_name, process_id, connection_from, session_id,
  session_line_num, command_tag, session_start_time, virtual_transaction_id, transaction_id,
  error_severity, sql_state_code, message, detail, hint, internal_query, internal_query_pos,
  context, query, query_pos, location, application_name, backend_type, leader_pid, query_id]
when:
  error_severity: [DEBUG, DEBUG1, DEBUG2, DEBUG3, DEBUG4, DEBUG5, INFO, NOTICE, WARNING, ERROR, LOG,
    FATAL, PANIC]
empty: ['[unknown]', '[local]']
decode: {path: message, as: csv}
actor: [user, user_name]
action:
  - audit.command
  - {path: message, pattern: '^AUDIT: (?:SESSION|OBJECT),\d+,\d+,\w+,([^,]+),'}
  - path: message
    pattern: ['^connection authorized|authentication failed for user|^no pg_hba\.conf entry|',
      '^pg_hba\.conf rejects']
    value: login
  # The server's other lines name no action, and `type` is a shipper's label.
  - {when: {action: false}, value: ''}
result:
  - path: [state_code, sql_state_code]
    map: {'42501': denied, '28*': failure}
  - {path: error_severity, map: {ERROR: failure, FATAL: failure}}
  - {path: message, pattern: '^connection authorized', value: success}
  - {value: ''}
target:
  - audit.object_name
  - {path: message, pattern: '^AUDIT: (?:[^,]*,){6}([^,"]+),'}
address: [remote_host, connection_from]
time: [timestamp, log_time]
---
# A line of csvlog that was shipped as text.
name: pgaudit
patterns:
  - ['^(?P<time>\d{4}-\d\d-\d\d [\d:.]+ [\w+:-]+),"?(?P<user>[^",]*)"?,[^,]*,\d+,"?',
    '(?P<from>[^",]*)"?,.*?,"AUDIT: (?:SESSION|OBJECT),\d+,\d+,\w+,(?P<command>[^,]+),[^,]*,',
    '(?P<object>[^,"]*)']
empty: ['[unknown]', '[local]']
decode: {path: $text, as: csv}
actor: user
action: command
result: {value: ''}
target: object
address: from
time: time
message: $text
---
# A line of stderr or syslog. The user is known if log_line_prefix has %u@%d or user=%u.
name: pgaudit
patterns:
  - ['^(?:(?P<prefix>[^"''\n]*?)(?:LOG|NOTICE|INFO|WARNING): +(?:00000: )?)?AUDIT: ',
    '(?:SESSION|OBJECT),\d+,\d+,\w+,(?P<command>[^,]+),[^,]*,(?P<object>[^,"]*)']
  - {command: login, result: failure,
    pattern: ['^(?P<prefix>[^"''\n]*?)FATAL:  (?:28\w{3}: )?\w+ authentication failed for user ',
      '"(?P<user>[^"]*)"']}
  - {command: login, result: failure,
    pattern: ['^(?P<prefix>[^"''\n]*?)FATAL:  (?:28\w{3}: )?(?:no pg_hba\.conf entry|pg_hba\.conf ',
      'rejects connection) for host "[^"]*", user "(?P<user>[^"]*)"']}
decode: {path: $text, as: csv}
actor:
  - user
  - {path: prefix, pattern: '\buser=([^\s,\[]+)'}
  - {path: prefix, pattern: '(?:^|[ :])([\w.@-]+)@[\w-]+[ :]'}
action: [command, {value: ''}]
result: [result, {value: ''}]
target: object
address:
  - {path: prefix, pattern: '\b(?:client|host)=([\w.:-]+)'}
  - {path: prefix, pattern: ':([\d.]+)\(\d+\):'}
time:
  - {path: prefix, pattern: '\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)? (?:[A-Z]+|[+-]\d+)'}
  # The header of syslog or of a container runtime.
  - {path: prefix, pattern: '^(?:<\d+>(?:1 )?)?(\d{4}-\S+T\S+|[A-Z][a-z]{2} +\d+ [\d:]{8})'}
message: $text
---
# The server's other lines in stderr, with the time first, or inside syslog. The first severity of a
# line ends its prefix, so a statement that quotes another line does not pass for that.
name: pgaudit
patterns:
  - command: login
    result: success
    pattern:
      - &prefix '^(?P<prefix>(?:\d{4}-\d\d-\d\d \d|\[\d)(?: ?[^"''\n ])*? ?|)'
      - 'LOG:  (?:00000: )?(?:replication )?connection authorized: user=(?P<user>\S+)'
  - result: denied
    pattern:
      - *prefix
      - '(?:ERROR|FATAL):  (?:42501: )?(?:permission denied|must be owner) '
      - '(?:(?:for|of) [a-z ]+ "?(?P<object>[^\s"]+))?'
  # Other programs have these words too, so the prefix must have the process id, as by default.
  - result: failure
    pattern:
      - &usual '^(?P<prefix>\d{4}-\d\d-\d\d [\d:.]+ [\w+-]+(?: ?[^"''\n ])*? ?\[\d+\](?: ?[^"''\n ])*? ?)'
      - '(?:ERROR|FATAL|PANIC):  '
  - [*usual, '(?:LOG|DETAIL|HINT|STATEMENT|CONTEXT|WARNING|NOTICE|INFO):  ']
actor:
  - user
  - {path: prefix, pattern: '\buser=([^\s,\[]+)'}
  - {path: prefix, pattern: '(?:^|[ :])([\w.@-]+)@[\w-]+[ :]'}
action: [command, {value: ''}]
result: [result, {value: ''}]
target: object
address:
  - {path: prefix, pattern: '\b(?:client|host)=([\w.:-]+)'}
  - {path: prefix, pattern: ':([\d.]+)\(\d+\):'}
  - {path: $text, pattern: '^[^"'']*?LOG:  connection received: host=([\w.:-]+)'}
time: {path: prefix, pattern: '\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)? (?:[A-Z]+|[+-]\d+)'}
message: $text
