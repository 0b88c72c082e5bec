# The audit devices of Vault and OpenBao. Each call has a request and a response.
name: vault
when:
  - {request.operation: true, type: [request, response]}
  - {request.operation: true, request.path: true, auth: true}
actor:
  - [auth.display_name, auth.metadata.username, auth.entity_id, auth.metadata.email]
  # A sign-in has no token yet. Only some methods have the name in their path.
  - {path: request.path, pattern: '^auth/.+/login/([^/]+)$'}
  - {when: {request.path: {pattern: '^auth/.+/login$'}}, value: ''}
action: request.operation
result:
  - {path: error, pattern: permission denied, value: denied}
  - {path: [error, response.data.error], value: failure}
  - {path: response.data.http_status_code, map: {'4*': failure, '5*': failure}}
  - {when: {auth.policy_results.allowed: 'false'}, value: denied}
  - {when: {type: response}, value: success}
  - {when: {type: request}, value: ''}
target: request.path
address: request.remote_address
time: time
