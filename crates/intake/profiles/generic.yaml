# Any other event: the usual names of JSON members, OTLP attributes and CSV columns, and the places
# where shippers put the event proper.
name: generic
zone: UTC
# The binary data of a CloudEvent.
decode: {path: data_base64, as: base64}
unwrap:
  - [$body, line, log, message, msg, MESSAGE, Message, textPayload, _raw, result._raw]
  - [jsonPayload, _source, detail, AuditData, auditData, CloudTrailEvent, event, log_processed]
  # Beside the name of an event, the data describes its target.
  - {when: {event: false}, path: [data, record]}
program: [SYSLOG_IDENTIFIER, ident, appname, app_name, program, PROGRAM, syslog.appname]
actor:
  - [actor, actor.name, actor.email, actor.username, actor.login, actor_name, actorName,
    actor_email, actorEmail, actor.id, actor.uid, actor_id, actorId]
  - [actor.user.name, actor.user.email, actor.user.uid, actor.user.id]
  - [Actor, ACTOR]
  - [actor_user_name, actor_username, actor_user_id]
  - [performed_by, performed_by.name, performed_by.email, performed_by.id, performedBy]
  # Box. Elsewhere the creator may be that of the target.
  - {when: {type: event, event_type: true}, path: [created_by.login, created_by.id]}
  # Beside a member that may name the actor, a user may be the one who was acted on.
  - when: {$names: {pattern: ['(?i)^(?:actor|acting|admin|initiator|operator|impersonator|',
      '\w+ed_?by)(?:[_.]?(?:user|id|uid|name|email|login))*$']}}
    value: ''
  - user
  - [user.name, user.username, user.email, user.id]
  - username
  - userName
  - user_id
  - userId
  - enduser.id
  - principal
  - accessKey
  - [User, USER, Username, UserName, USERNAME]
action: [action, event.action, eventName, event.name, verb, operation, api.name, event_type,
  eventType, type, Action, ACTION]
outcome: [outcome, event.outcome, result, status, api.status, Outcome, OUTCOME, Result, RESULT,
  Status, STATUS]
target: [target, target.name, target.id, target_id, resource, Target, TARGET]
address: [client_ip, clientIp, source_ip, sourceIp, remote_addr, remote_ip, ip_address, ipAddress,
  client.address, client.ip, source.ip, ip, IP]
time: [requestReceivedTimestamp, eventTime, '@timestamp', timestamp, time, ts, timeUnixNano,
  observedTimeUnixNano, Timestamp, TIMESTAMP, Time, TIME, event_time,
  # Fluent Bit adds this number.
  {path: date, pattern: '^[\d.]+$|^\d{4}-.*T.*'},
  # Log Analytics names the zone in the column of a CSV, whichever source the row is of.
  {path: 'TimeGenerated [UTC]', pattern: '^\d{4}-.*', zone: UTC},
  {path: 'TimeGenerated [UTC]', value: '{} UTC'}]
message: [message, msg, $body]
