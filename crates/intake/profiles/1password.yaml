# The sign-in attempts of the Events API.
name: 1password
events: items
when: {session_uuid: true, category: true, target_user: true}
actor: [[target_user.email, target_user.name, target_user.uuid]]
action: type
result:
  - {path: category, pattern: failed$, value: failure}
  - {path: category, pattern: success$, value: success}
address: client.ip_address
time: timestamp
