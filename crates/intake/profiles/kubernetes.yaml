# Events of audit.k8s.io/v1.
name: kubernetes
events: items
when:
  - {auditID: true, verb: true}
  - {objectRef.resource: true}
decode:
  when: {objectRef.resource: secrets}
  path: [requestObject.data, responseObject.data, responseObject.items.data]
  as: base64
actor:
  - [user.username, user.uid]
  # A user of Identity Center in EKS.
  - {also: true, path: user.extra.arn, pattern: ':assumed-role/AWSReservedSSO_[^/]+/(.+)'}
action:
  # A later event of the same request has its result, and only that one counts as the action.
  - {when: {stage: RequestReceived}, path: verb, value: '{}-received'}
  - verb
result:
  - path: responseStatus.code
    map: {'0': success, '1*': success, '2*': success, '3*': success, '401': denied, '403': denied,
      '*': failure}
  - {when: {stage: RequestReceived}, value: ''}
target:
  - when: {objectRef.name: true}
    path: [objectRef.namespace, objectRef.resource, objectRef.name]
    join: /
  # A generated name is only in the response.
  - {path: [objectRef.namespace, objectRef.resource, responseObject.metadata.name], join: /}
  # A request such as /healthz concerns no object.
  - {when: {requestURI: true, objectRef: false}, value: ''}
address: sourceIPs
time: requestReceivedTimestamp
message: requestURI
