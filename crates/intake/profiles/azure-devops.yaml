# Azure DevOps auditing, from a stream, a download, the REST API or Log Analytics.
name: azure-devops
events: [decoratedAuditLogEntries, value.decoratedAuditLogEntries]
when:
  - {ActionId: true, Timestamp: true}
  - {ActorUPN: true}
  - {ActorCUID: true}
  - {actionId: true, actorCUID: true}
  - {actionId: true, actorUserId: true}
  - {actionId: true, actorUPN: true}
empty: [00000000-0000-0000-0000-000000000000]
zone: UTC
actor:
  - [ActorUPN, ActorDisplayName, ActorUserId, ActorCUID, ActorClientId]
  - [actorUPN, actorDisplayName, actorUserId, actorCUID, actorClientId]
action: [ActionId, actionId, OperationName]
result: [outcome, result, status, {value: ''}]
target: [ProjectName, projectName, ScopeDisplayName, scopeDisplayName]
address: [IpAddress, ipAddress]
time: [Timestamp, timestamp, TimeGenerated]
message: [Details, details]
