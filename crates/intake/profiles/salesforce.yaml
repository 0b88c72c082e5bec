# A row of an event log file.
name: salesforce
when: {EVENT_TYPE: true, ORGANIZATION_ID: true, TIMESTAMP: true}
zone: UTC
timeFormat: '%Y%m%d%H%M%S%.f'
actor: [[USER_NAME, USER_ID_DERIVED, USER_ID]]
action: EVENT_TYPE
result:
  - {path: LOGIN_STATUS, map: {LOGIN_NO_ERROR: success, '*': failure}}
  - {path: REQUEST_STATUS, map: {S: success, R: success, F: failure, N: failure, A: denied}}
  - [outcome, result, status, RESULT, STATUS]
target: [TARGET, URI]
address: [SOURCE_IP, CLIENT_IP]
time: [TIMESTAMP_DERIVED, TIMESTAMP]
---
# Such a row that was shipped as text. Only its first columns have fixed places. A client chooses
# some earlier cells, such as the browser's name, so the last cell of a form counts.
name: salesforce
patterns: '^"?(?P<type>\w+)"?,"?(?P<time>\d{14}\.\d{3})"?,[^,]*,"?00D\w+"?,"?(?P<id>\w*)'
decode: {path: $text, as: csv}
zone: UTC
timeFormat: '%Y%m%d%H%M%S%.f'
actor:
  - {when: {type: Login}, path: $text, pattern: '.*,"?([^\s,"@]+@[^\s,"@]+)"?,'}
  - id
  - {path: id, also: true}
action: type
result:
  when: {type: Login}
  path: $text
  pattern: '.*,"?(LOGIN_\w+)"?(?:,|$)'
  map: {LOGIN_NO_ERROR: success, '*': failure}
address: {path: $text, pattern: '.*,"?(\d+(?:\.\d+){3}|[\da-fA-F]*(?::[\da-fA-F]*){2,7})"?(?:,|$)'}
time: time
message: $text
