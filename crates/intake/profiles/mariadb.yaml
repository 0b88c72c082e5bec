# The file of the MariaDB Audit Plugin, which Amazon RDS also uses for MySQL. Its time is the
# server's, and counts as UTC unless a profile of your own names the zone.
name: mariadb
patterns:
  - ['^(?P<time>\d{8} [ \d]\d:\d\d:\d\d|\d{16}),[^,]*,(?P<user>.*?),(?P<from>[^,]*),\d+,\d+,',
    '(?P<operation>[A-Z_]+),(?P<database>[^,]*),']
decode: {path: $text, as: backslash}
zone: UTC
timeFormat: '%Y%m%d %H:%M:%S'
actor: user
action: operation
result:
  # An access to a table has no return code. That of its query follows in another line.
  - when: {operation: [READ, WRITE, CREATE, ALTER, RENAME, DROP], $text: {pattern: ',$'}}
    value: ''
  # After the code, RDS for MySQL writes the type of the connection, or two empty cells.
  - path: $text
    pattern: ',(\d+)(?:,[A-Za-z][\w/ ]*,?|,,?)?$'
    map: {'0': success, '1044': denied, '1095': denied, '1142': denied, '1143': denied,
      '1227': denied, '1370': denied, '1410': denied, '*': failure}
target: database
address: from
time: time
message: $text
