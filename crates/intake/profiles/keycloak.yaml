# Events of the admin API and of event listeners.
name: keycloak
when:
  - {realmId: true, type: true, time: true, outcome: false, result: false, status: false}
  - {realmId: true, type: true, ipAddress: true, outcome: false, result: false, status: false}
  - {realmId: true, operationType: true}
actor:
  - {when: {type: IMPERSONATE}, path: details.impersonator}
  - {when: {type: IMPERSONATE}, value: ''}
  - [authDetails.username, authDetails.userId]
  - [details.username, userId]
action: [operationType, type]
result:
  - {path: error, map: {access_denied: denied, not_allowed: denied, '*': failure}}
  - {path: type, pattern: '_ERROR$', value: failure}
  - {value: success}
target: [resourcePath, {when: {type: IMPERSONATE}, path: userId}, clientId]
address: [authDetails.ipAddress, ipAddress]
time: time
---
# The lines of the listener jboss-logging. Newer releases quote the values.
name: keycloak
patterns:
  - ['^(?:<\d+>1 )?(?:(?P<logged>\d{4}-\d\d-\d\d[ T][\d:.,]+(?:Z|[+-][\d:]+)?) )?',
    '(?:[^=]*traceId=\w*, parentId=\w*, spanId=\w*, sampled=)?',
    '(?:[^=]*org\.keycloak\.events[^=]*? )?(?P<rest>(?:type|',
    'operationType)="?[A-Z0-9_]+"?, realmId=.*)']
pairs: '(\w+)=(?:"((?:[^"\\]|\\.)*)"|''([^'']*)''|([^,\s]*))'
decode: {path: $text, as: quoted}
empty: ['null']
actor:
  - {when: {type: IMPERSONATE}, path: impersonator}
  - {when: {type: IMPERSONATE}, value: ''}
  - [username, userId]
action: [operationType, type]
result:
  - {path: error, map: {access_denied: denied, not_allowed: denied, '*': failure}}
  - {path: type, pattern: '_ERROR$', value: failure}
  - {value: success}
target: [resourcePath, {when: {type: IMPERSONATE}, path: userId}, clientId]
address: ipAddress
time: logged
message: $text
