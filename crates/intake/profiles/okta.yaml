# The System Log, from the API or an event hook.
name: okta
events: data.events
when: {eventType: true, published: {pattern: '^\d{4}-'}}
empty: [unknown, 'null']
actor: [[actor.alternateId, actor.id], actor.displayName]
action: eventType
# SKIPPED, CHALLENGE and UNKNOWN are not results.
result: outcome.result
target: [target.0.alternateId, target.0.displayName, target.0.id]
address: client.ipAddress
time: published
message: displayMessage
