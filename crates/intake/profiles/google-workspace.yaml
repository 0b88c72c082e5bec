# Activities of the Reports API. One with several events shows the action of the first, and a
# filter matches that of each.
name: google-workspace
events: items
when:
  - {id.applicationName: true, id.time: true}
  - {kind: 'admin#reports#activity'}
actor: [[actor.email, actor.profileId], actor.key]
action: [{path: events.name, also: true}, event.name]
result:
  path: [events.name, event.name]
  map: {login_success: success, login_failure: failure}
target:
  - {when: {events.parameters.0.name: [USER_EMAIL, GROUP_EMAIL, affected_email_address]},
    path: events.parameters.0.value}
address: ipAddress
time: id.time
