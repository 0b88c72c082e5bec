# Lines that consist of NAME=VALUE pairs, as Go's slog and logrus write them.
name: logfmt
patterns:
  - ['^[\w.@/-]+=(?:"(?:[^"\\]|\\.)*"|[^\s"]*)(?: +[\w.@/-]+=(?:"(?:[^"\\]|\\.)*"|[^\s"]*))+\s*$']
pairs: true
decode: {path: $text, as: quoted}
empty: ['-', 'null', <nil>]
actor:
  - [actor, actor.name, actor_name, actor.email, actor_email, actor.id, actor_id]
  - [actor_user_name, actor_user_id, performed_by]
  # As in the generic profile.
  - when: {$names: {pattern: ['(?i)^(?:actor|acting|admin|initiator|operator|impersonator|',
      '\w+ed_?by)(?:[_.]?(?:user|id|uid|name|email|login))*$']}}
    value: ''
  - user
  - [user.name, user.email, user.id]
  - [username, user_name, uname]
  # Grafana logs an anonymous request as user 0.
  - {when: {userId: '0', orgId: true}, value: ''}
  - [user_id, userId, userID]
  - principal
action: [action, event.action, event, operation, verb, event_type]
outcome: [outcome, event.outcome, result, status]
target: [target, resource, object]
address: [client_ip, remote_addr, remote_ip, source_ip, src_ip, ip]
time: [time, ts, timestamp, t, '@timestamp']
message: [message, msg, $text]
