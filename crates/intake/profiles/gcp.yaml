# Google Cloud audit logs: a LogEntry with an AuditLog.
name: gcp
events: entries
roots: [protoPayload, proto_payload, protopayload_auditlog]
when:
  - {protoPayload.methodName: true}
  - {protoPayload.@type: type.googleapis.com/google.cloud.audit.AuditLog}
  - {proto_payload.method_name: true}
  - {protopayload_auditlog.methodName: true}
actor:
  - [authenticationInfo.principalEmail, authenticationInfo.principalSubject]
  - [authentication_info.principal_email, authentication_info.principal_subject]
  - {also: true, path: authenticationInfo.principalSubject,
    pattern: '^(?:user:|principal://.*/workforcePools/[^/]+/subject/)(.+@.+)'}
action: [methodName, method_name]
result:
  # A policy in dry-run mode reports a violation, and lets the request pass.
  - {when: {metadata.dryRun: 'true'}, value: ''}
  - {path: status.code, map: {'0': success, '7': denied, '16': denied, '*': failure}}
  # Sign-ins to Workspace have no status.
  - when: {serviceName: login.googleapis.com}
    path: methodName
    pattern: '\w+$'
    map: {loginSuccess: success, logout: success, loginFailure: failure, '*': ''}
  - {when: {operation.first: 'true', operation.last: false}, value: ''}
  - {when: {operation.first: 'true', operation.last: 'false'}, value: ''}
  - {when: [{severity: [ERROR, CRITICAL]}, {authorizationInfo.granted: 'false'}], value: ''}
  - {path: status.message, map: {OK: success, '*': ''}}
  # The status of a successful call is empty or absent.
  - {value: success}
target: [resourceName, resource_name]
address: [requestMetadata.callerIp, request_metadata.caller_ip]
time: timestamp
