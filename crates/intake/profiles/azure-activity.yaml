# The Azure activity log, from a diagnostic setting, the REST API or Log Analytics.
name: azure-activity
events: [records, value]
when:
  - {operationName: true, resourceId: true, time: true}
  - {operationName.value: true, eventTimestamp: true}
  - {OperationNameValue: true}
zone: UTC
timeFormat: ['%m/%d/%Y %I:%M:%S %p', '%m/%d/%Y %H:%M:%S']
roots: [identity]
# AKS wraps each Kubernetes event in a record whose operation is always the same.
unwrap:
  - {when: {category: [kube-audit, kube-audit-admin]}, path: properties.log}
actor:
  - - caller
    - Caller
    - claims.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn
    - claims.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/name
    - claims.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/emailaddress
    - claims.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/spn
    - claims.http://schemas.microsoft.com/identity/claims/objectidentifier
    - claim.upn
    - claim.http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn
    - claim.oid
    - claim.http://schemas.microsoft.com/identity/claims/objectidentifier
  - [authorization.evidence.principalId, claims.appid]
action: [operationName.value, operationName, OperationNameValue]
result:
  - path: [resultSignature, subStatus.value, ActivitySubstatusValue, properties.statusCode]
    pattern: 'Forbidden|Unauthorized'
    value: denied
  # Key Vault reports Success for every call that it has handled.
  - {path: properties.httpStatusCode, map: {'4*': failure, '5*': failure}}
  # A later event of the same operation has its result.
  - path: [status.value, ActivityStatusValue, resultType]
    map: {'Start*': '', 'Accept*': '', In Progress: ''}
  - [status.value, ActivityStatusValue, resultType]
target: [resourceId, ResourceId, _ResourceId]
address: [callerIpAddress, httpRequest.clientIpAddress, CallerIpAddress]
time: [time, eventTimestamp, TimeGenerated]
