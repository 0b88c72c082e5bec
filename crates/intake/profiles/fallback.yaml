# The common names at the top of an event. They follow the alternatives of each shipped profile for
# JSON, so that recognizing a source costs an event no field. A profile whose source uses one of
# them for something else ends its own list with an empty value.
name: fallback
actor:
  - actor
  - actor.name
  - actor.email
  - actor.id
  # As in the generic profile.
  - when: {$names: {pattern: ['(?i)^(?:actor|acting|admin|initiator|operator|impersonator|',
      '\w+ed_?by)(?:[_.]?(?:user|id|uid|name|email|login))*$']}}
    value: ''
  - user
  - user.name
  - user.username
  - user.email
  - user.id
  - username
  - userName
  - user_id
  - userId
  - enduser.id
  - principal
  - accessKey
action: [action, event.action, eventName, event.name, verb, operation, api.name, event_type, type]
outcome:
  - [outcome, event.outcome, result]
  # Some shippers add the log level under this name.
  - {path: status, map: {debug: '', info: '', notice: '', 'warn*': ''}}
  - [status, api.status]
