# The Open Cybersecurity Schema Framework, as Amazon Security Lake writes it.
name: ocsf
when: [{class_uid: true}, {class_name: true, activity_name: true}]
empty: ['-', Unknown, Other, HIDDEN_DUE_TO_SECURITY_REASONS]
actor:
  # In a sign-in, `user` signs in, unless it is a role that the actor assumes. In all other
  # classes it is the account that was acted on.
  - when: {api.operation: {pattern: '^(Assume|Switch)Role'}}
    path: [actor.user.name, actor.user.email_addr, actor.user.uid, actor.user.uid_alt,
      actor.invoked_by]
  - when: [{class_uid: 3002}, {class_name: Authentication}]
    path: [user.name, user.email_addr, user.uid, user.uid_alt]
  # Windows names the computer's account as the actor of a sign-in that it handles.
  - {when: {class_uid: 3002, actor.user.name: {pattern: '\$$'}}, value: ''}
  - [actor.user.name, actor.user.email_addr, actor.user.uid, actor.user.uid_alt, actor.user.uuid]
  - [actor.process.user.name, actor.process.user.uid]
  - [actor.invoked_by, actor.app_name, actor.app_uid]
  - {when: {user: true}, value: ''}
  - {also: true, path: [actor.user.uid, actor.user.uid_alt],
    pattern: ':assumed-role/AWSReservedSSO_[^/]+/(.+)'}
action:
  - [api.operation, activity_name]
  # The ids 0 and 99 mean Unknown and Other.
  - {when: {activity_id: {pattern: '^(?:[1-9]|[1-8]\d)$'}}, path: type_name, pattern: ': (.+)'}
  # `action` is the verdict of a security control.
  - {when: [{action: true}, {type: true}], value: ''}
outcome: status
result:
  # The status of a finding is that of its triage.
  - {when: {class_uid: {pattern: '^2\d{3}$'}}, value: ''}
  - {path: [api.response.error, status_code], pattern: 'AccessDenied|Unauthorized|Forbidden',
    value: denied}
  - {when: [{action_id: 2}, {action: Denied}], value: denied}
  - {path: status_id, map: {'1': success, '2': failure}}
  - status
target:
  - {when: {class_uid: [3001, 3003, 3005]}, path: [user.name, user.uid]}
  - [group.name, entity.name, resources.uid, resources.name, web_resources.name, file.path,
    dst_endpoint.hostname, dst_endpoint.svc_name]
address: src_endpoint.ip
time: [time, time_dt]
