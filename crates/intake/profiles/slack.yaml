# The Audit Logs API.
name: slack
events: entries
when: {date_create: true, action: true, actor.type: true}
actor: [[actor.user.name, actor.user.email, actor.user.id]]
action: action
result:
  - {path: action, map: {user_login: success}}
  - {path: action, pattern: _failed$, value: failure}
target: [entity.user.name, entity.channel.name, entity.file.name, entity.app.name,
  entity.workspace.name]
address: context.ip_address
time: date_create
