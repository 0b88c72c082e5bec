# The audit log of MinIO.
name: minio
when:
  - {deploymentid: true, api.name: true}
  - {requestID: true, api.name: true}
actor: [[accessKey, parentUser], requestClaims.accessKey,
  {path: requestHeader.Authorization, pattern: 'Credential=([^/]+)/'}]
action: api.name
outcome: api.status
result:
  - path: api.statusCode
    map: {'2*': success, '3*': success, '401': denied, '403': denied, '4*': failure, '5*': failure}
  - api.status
target: {path: [api.bucket, api.object], join: /}
address: remotehost
time: time
