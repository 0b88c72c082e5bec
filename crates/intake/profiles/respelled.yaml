# The generic names in any spelling: `user.name` also stands for USER_NAME, `User Name` and
# {"User": {"Name": ...}}. They supply only the fields that remain empty after `generic` or `logfmt`,
# whose spellings therefore take precedence.
name: respelled
zone: UTC
empty: ['-', 'null', <nil>]
actor:
  - [actor, actor.name, actor.email, actor.user.name, actor.login, actor.user.email, actor.id,
    actor.uid, actor.user.id, actor.user.uid]
  - [performed_by, performed_by.name, performed_by.email, performed_by.id]
  - [initiated_by, initiated_by.email, initiated_by.username, initiated_by.name, initiated_by.id]
  # As in `generic` and `logfmt`. The names have lost their case and their separators here.
  - when:
      - {$names: {pattern: ['^(?:actor|acting|admin|initiator|operator|impersonator|\w+edby)',
        '(?:user|id|uid|name|email|login)*$']}}
      - {user.id: '0', org_id: true}
    value: ''
  - user
  - [user.name, user.email, user.id]
  - enduser.id
  - principal
  - access_key
action:
  - [action, event.action, event.name, verb, operation, api.name, event.type, type]
  # Splunk's collector has a whole message there.
  - {path: event, pattern: '^[A-Za-z][\w.:/-]*$', when: {sourcetype: false}}
outcome: [outcome, event.outcome, result, status, api.status]
result:
  path: [success, is_success]
  map: {'true': success, 'yes': success, 'false': failure, 'no': failure}
target: [target, target.name, target.id, resource]
address: [client.ip, source.ip, remote_addr, remote_ip, ip_address, client.address, ip]
time: [request_received_timestamp, event_time, '@timestamp', timestamp, time, ts, event_timestamp,
  timestamp_derived, {path: date, pattern: '^[\d.]+$|^\d{4}-.*T.*'}, created_at]
message: [message, msg]
