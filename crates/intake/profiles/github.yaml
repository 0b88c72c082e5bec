# The audit log of an organization or an enterprise, from a stream, an export or the REST API.
name: github
when:
  - {_document_id: true, action: true}
  - {actor_location: true, action: true}
  - {created_at: {pattern: '^\d{13}$'}, action: {pattern: '^[a-z_]+\.[a-z_.]+$'}, actor: true,
    actor.id: false, actor.name: false, actor.email: false}
  - {'@timestamp': true, business: true, action: {pattern: '^[a-z_]+\.[a-z0-9_.]+$'},
    actor.id: false, actor.name: false, actor.email: false}
  - {'@timestamp': true, org: true, action: {pattern: '^[a-z_]+\.[a-z0-9_.]+$'}, actor: true,
    actor.id: false, actor.name: false, actor.email: false}
# `user` is the account that was acted on.
actor:
  - [actor, actor_id]
  - {when: [{user: true}, {user_id: true}], value: ''}
  - {also: true, path: [external_identity_nameid, external_identity_username]}
action: action
outcome: [outcome, result, status]
result:
  - {path: action, map: {user.login: success, user.failed_login: failure}}
  - {path: status_code, map: {'2*': success, '401': denied, '403': denied, '4*': failure,
    '5*': failure}}
  - [outcome, result, status]
target:
  - {when: {action: {pattern: '_member$|^user\.'}}, path: user}
  - [repo, repository, team, org, business]
address: actor_ip
time: ['@timestamp', created_at]
