# The System Log, from the API or an event hook.
name: okta
events: data.events
when: {eventType: true, published: {pattern: '^\d{4}-'}}
empty: [unknown, 'null']
actor: [[actor.alternateId, actor.id], actor.displayName]
action: eventType
result:
  - path: outcome.result
    map: {RATE_LIMIT: failure, SKIPPED: '', CHALLENGE: '', DEFERRED: '', SCHEDULED: '',
      ABANDONED: '', UNANSWERED: ''}
  - outcome.result
target: [target.0.alternateId, target.0.displayName, target.0.id]
address: client.ipAddress
time: published
message: displayMessage
---
# The CSV export of the Admin Console.
name: okta
when:
  - {event_type: true, actor.alternate_id: true}
  - {event_type: true, display_message: true, outcome.result: true}
empty: [unknown, 'null']
actor: [[actor.alternate_id, actor.id]]
action: event_type
result:
  - path: outcome.result
    map: {RATE_LIMIT: failure, SKIPPED: '', CHALLENGE: '', DEFERRED: '', SCHEDULED: '',
      ABANDONED: '', UNANSWERED: ''}
  - outcome.result
target: [target0.alternate_id, target0.display_name, target0.id]
address: client.ip_address
time: timestamp
message: display_message
