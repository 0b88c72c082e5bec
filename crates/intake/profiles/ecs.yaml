# The Elastic Common Schema, as Beats, Elastic Agent and the ECS loggers write it.
name: ecs
when:
  - {ecs.version: true}
  - {'@timestamp': true, event.kind: true}
  - {'@timestamp': true, event.dataset: true}
  - {'@timestamp': true, event.module: true}
  - {'@timestamp': true, event.category: true}
empty: ['-', unset, '4294967295', '?']
# A shipper that has not parsed the line leaves it in `message`.
unwrap:
  - when: {event.action: false, action: false, user.name: false, actor: false}
    path: [event.original, message, json]
program: [process.name, log.syslog.appname]
actor:
  - actor
  - [actor.name, actor.email, actor.id]
  - [actor_user_name, actor_username, actor_user_id]
  - [performed_by, performed_by.name, performed_by.email, performed_by.id, performedBy]
  - user
  - [user.name, user.username, user.email, user.id]
  - [username, userName]
  - [user_id, userId, enduser.id, principal]
  - accessKey
  - [user.audit.name, user.audit.id]
  - [client.user.name, client.user.email, client.user.id]
  - [source.user.name, source.user.email, source.user.id]
action: [action, event.action, eventName, event.name, verb, operation, api.name, event_type, type]
outcome: [outcome, event.outcome, result, status, api.status]
result:
  - {when: {event.type: denied}, value: denied}
  - [outcome, event.outcome, result]
target: [user.target.name, file.path, url.path, auditd.summary.object.primary,
  user.target.id, orchestrator.resource.name, registry.path]
address: [source.ip, client.ip, source.address]
time: [requestReceivedTimestamp, eventTime, '@timestamp']
