# Microsoft Entra ID, from Microsoft Graph, a diagnostic setting or Log Analytics. Sign-ins:
name: entra
events: [records, value]
roots: [properties]
when:
  - {createdDateTime: true, status.errorCode: true}
  - category: [SignIn, SignInLogs, NonInteractiveUserSignInLogs, ServicePrincipalSignInLogs,
      ManagedIdentitySignInLogs, MicrosoftServicePrincipalSignInLogs, ADFSSignInLogs]
    operationName: true
  - {OperationName: Sign-in activity}
  - {UserPrincipalName: true, AppDisplayName: true, ResultType: true, OperationName: false}
empty: [00000000-0000-0000-0000-000000000000, <null>]
zone: UTC
actor:
  - [userPrincipalName, userId, UserPrincipalName, UserId]
  - [servicePrincipalName, servicePrincipalId, ServicePrincipalName, ServicePrincipalId]
action: [operationName, OperationName, {value: Sign-in activity}]
result:
  path: [status.errorCode, resultType, ResultType]
  # 50105 lacks an assignment, and 5300x fail Conditional Access. 50140 asks "Stay signed in?",
  # 5007x ask for a second factor or for its registration, 50097 for the device's credentials,
  # and 50125 for the details of a password reset.
  map: {'0': success, '50105': denied, '53000': denied, '53001': denied, '53002': denied,
    '53003': denied, '50140': '', '50072': '', '50074': '', '50076': '', '50079': '',
    '50097': '', '50125': '', Success: success, '*': failure}
target: [appDisplayName, AppDisplayName, resourceDisplayName, ResourceDisplayName]
address: [ipAddress, callerIpAddress, IPAddress]
time: [time, createdDateTime, CreatedDateTime, TimeGenerated]
---
# Directory audits and provisioning.
name: entra
events: [records, value]
roots: [properties]
when:
  - {activityDateTime: true}
  - {ActivityDateTime: true, ActivityDisplayName: true}
  - {InitiatedBy: true, ActivityDisplayName: true}
  - {category: [AuditLogs, ProvisioningLogs], operationName: true, tenantId: true}
empty: [00000000-0000-0000-0000-000000000000, <null>]
zone: UTC
actor:
  - [initiatedBy.user.userPrincipalName, initiatedBy.user.id]
  - [initiatedBy.app.displayName, initiatedBy.app.servicePrincipalId, initiatedBy.app.appId]
  - [InitiatedBy.user.userPrincipalName, InitiatedBy.user.id]
  - [InitiatedBy.app.displayName, InitiatedBy.app.servicePrincipalId, InitiatedBy.app.appId]
  # Log Analytics exports this member as a string.
  - {path: InitiatedBy, pattern: '"userPrincipalName": ?"([^"]+)"'}
  - {path: InitiatedBy, pattern: '^\{"app":.*"displayName": ?"([^"]+)"'}
  - [initiatedBy.displayName, initiatedBy.Name, initiatedBy.name]
action: [activityDisplayName, ActivityDisplayName, operationName, provisioningAction]
outcome: [result, Result]
result:
  - {path: [result, Result], map: {'0': success, '1': failure, timeout: failure}}
  - [result, Result, provisioningStatusInfo.status, resultType]
target:
  - [targetResources.0.userPrincipalName, targetResources.0.displayName, targetResources.0.id]
  - [TargetResources.0.userPrincipalName, TargetResources.0.displayName, TargetResources.0.id]
  - {path: TargetResources, pattern: '"userPrincipalName": ?"([^"]+)"'}
  - {path: TargetResources, pattern: '^\[\{[^\[{]*"displayName": ?"([^"]+)"'}
address:
  - [initiatedBy.user.ipAddress, InitiatedBy.user.ipAddress, callerIpAddress]
  - {path: InitiatedBy, pattern: '"ipAddress": ?"([^"]+)"'}
time: [time, activityDateTime, ActivityDateTime]
---
# The CSV of sign-ins that an English admin center downloads.
name: entra
when:
  - {Date (UTC): true, Request ID: true, Status: true}
  - {Date (UTC): true, Username: true, IP address: true}
empty: [00000000-0000-0000-0000-000000000000]
zone: UTC
actor:
  - [Username, User, User ID]
  - [Service principal name, Service principal ID]
  - [Managed Identity name, Managed Identity ID]
action: {value: Sign-in activity}
outcome: Status
result:
  - path: Sign-in error code
    map: {'50105': denied, '53000': denied, '53001': denied, '53002': denied, '53003': denied,
      '50072': '', '50074': '', '50076': '', '50079': ''}
  # An interrupted sign-in waits for a second factor or a consent, and has no result yet.
  - {when: {Status: Interrupted}, value: ''}
  - Status
target: [Application, Resource]
address: IP address
time: Date (UTC)
message: {when: {Status: [Failure, Interrupted]}, path: Failure reason}
---
# The CSV of its audit logs.
name: entra
when: {Date (UTC): true, Activity: true, Service: true}
empty: [00000000-0000-0000-0000-000000000000]
zone: UTC
actor:
  - {when: {ActorUserPrincipalName: true}, path: [ActorUserPrincipalName, ActorObjectId]}
  - [ActorDisplayName, ActorServicePrincipalName, ActorServicePrincipalId, ActorObjectId]
action: Activity
outcome: Result
target: [Target1UserPrincipalName, Target1DisplayName, Target1ObjectId]
address: IPAddress
time: Date (UTC)
message: ResultReason
