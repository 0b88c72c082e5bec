# AWS CloudTrail records, IAM Identity Center's among them.
name: cloudtrail
events: Records
when:
  - {eventName: true, userIdentity: true, eventSource: true}
  - {eventName: true, userIdentity: true, outcome: false, result: false, status: false}
  - {eventName: true, eventSource: true, actor: false, user: false, outcome: false, result: false,
    status: false}
empty: [HIDDEN_DUE_TO_SECURITY_REASONS]
actor:
  - when: {userIdentity.type: AssumedRole}
    path: [userIdentity.arn, userIdentity.principalId, userIdentity.sessionContext.sourceIdentity,
      userIdentity.onBehalfOf.userId]
  - when: [{userIdentity.arn: true}, {userIdentity.userName: true}]
    path: [userIdentity.arn, userIdentity.userName, userIdentity.principalId,
      userIdentity.onBehalfOf.userId]
  - userIdentity.invokedBy
  - [userIdentity.principalId, userIdentity.onBehalfOf.userId, additionalEventData.UserName]
  # AWS withholds a name that does not exist, because it may be a password.
  - {when: {eventSource: signin.amazonaws.com}, value: ''}
  # A failed sign-in lacks the ARN. A name is unique in its account, so this can mean no other user.
  - also: true
    when: {userIdentity.type: IAMUser, userIdentity.arn: false, userIdentity.accountId: true,
      userIdentity.userName: true}
    path: [userIdentity.accountId, userIdentity.userName]
    join: ':user/'
    value: 'arn:aws:iam::{}'
  # Identity Center names a session after its user. In any other role, the caller chooses the name.
  - {also: true, path: userIdentity.arn, pattern: ':assumed-role/AWSReservedSSO_[^/]+/(.+)'}
action: eventName
result:
  - {path: [errorCode, errorMessage], pattern: 'AccessDenied|Unauthorized',
    value: denied}
  - {path: errorCode, pattern: 'Forbidden|AuthorizationError', value: denied}
  - {path: [errorCode, errorMessage], value: failure}
  # Sign-in events have no error code. They report under their own name.
  - path: &verdicts
      - responseElements.ConsoleLogin
      - responseElements.SwitchRole
      - responseElements.ExitRole
      - responseElements.RenewRole
      - responseElements.CheckMfa
      - responseElements.GetSigninToken
      - responseElements.PasswordUpdated
      - responseElements.PasswordRecoveryRequested
      - responseElements.PasswordRecoveryCompleted
      - responseElements.EmailUpdated
      - serviceEventDetails.CredentialChallenge
      - serviceEventDetails.CredentialVerification
      - serviceEventDetails.UserAuthentication
      - serviceEventDetails.ExternalIdPDirectoryLogin
    map: {Success: success, Failure: failure}
  - {path: *verdicts, map: {'*': ''}}
  - {path: [serviceEventDetails.status, serviceEventDetails.state,
      serviceEventDetails.createAccountStatus.state],
    map: {FAILED: failure, FAILURE: failure}}
  - {when: {insightDetails: true}, value: ''}
  - {value: success}
target:
  - {path: [requestParameters.bucketName, requestParameters.key], join: /,
    when: {eventSource: s3.amazonaws.com}}
  - [resources.ARN, requestParameters.roleArn, requestParameters.secretId]
  - {when: {eventSource: iam.amazonaws.com},
    path: [requestParameters.userName, requestParameters.roleName, requestParameters.groupName]}
  # Each service has its own parameter. A part comes before what contains it.
  - when: {eventName: {pattern: '^(?:Batch)?(?:Delete|Terminate|Deregister|Remove)|Deletion$'}}
    path: [requestParameters.dBSnapshotIdentifier, requestParameters.dBClusterSnapshotIdentifier,
      requestParameters.dBInstanceIdentifier, requestParameters.dBClusterIdentifier,
      requestParameters.snapshotIdentifier, requestParameters.clusterIdentifier,
      requestParameters.cacheClusterId, requestParameters.replicationGroupId,
      requestParameters.tableName, requestParameters.functionName, requestParameters.layerName,
      requestParameters.logStreamName, requestParameters.logGroupName, requestParameters.alarmNames,
      requestParameters.trailName, requestParameters.configRuleName,
      requestParameters.configurationRecorderName, requestParameters.deliveryChannelName,
      requestParameters.detectorId, requestParameters.analyzerName, requestParameters.stackName,
      requestParameters.stackSetName, requestParameters.keyId, requestParameters.aliasName,
      requestParameters.queueUrl, requestParameters.topicArn, requestParameters.streamName,
      requestParameters.deliveryStreamName, requestParameters.repositoryName,
      requestParameters.nodegroupName, requestParameters.service, requestParameters.cluster,
      requestParameters.autoScalingGroupName, requestParameters.loadBalancerArn,
      requestParameters.loadBalancerName, requestParameters.targetGroupArn,
      requestParameters.certificateArn, requestParameters.recoveryPointArn,
      requestParameters.backupVaultName, requestParameters.fileSystemId,
      requestParameters.domainName, requestParameters.policyArn, requestParameters.policyId,
      requestParameters.policyName, requestParameters.accessKeyId, requestParameters.serialNumber,
      requestParameters.instanceProfileName, requestParameters.sAMLProviderArn,
      requestParameters.openIDConnectProviderArn, requestParameters.instancesSet.items.instanceId,
      requestParameters.DeleteFlowLogsRequest.FlowLogId.content, requestParameters.snapshotId,
      requestParameters.volumeId, requestParameters.imageId, requestParameters.keyName,
      requestParameters.userId, requestParameters.groupId, requestParameters.groupName,
      requestParameters.networkAclId, requestParameters.networkInterfaceId,
      requestParameters.routeTableId, requestParameters.internetGatewayId,
      requestParameters.subnetId, requestParameters.vpcId, requestParameters.resourceArn,
      requestParameters.name, requestParameters.Name, requestParameters.id]
address: sourceIPAddress
time: eventTime
message: [errorMessage, eventSource]
---
# The digest files that lie beside the logs.
name: cloudtrail
when: {digestEndTime: true, digestS3Object: true}
actor: {value: ''}
action: {value: ''}
result: {value: ''}
target: digestS3Object
address: {value: ''}
time: digestEndTime
---
# Insights events, which nobody has caused.
name: cloudtrail
events: Records
when: {insightDetails: true, eventTime: true}
actor: {value: ''}
action: [eventName, {value: ''}]
result: {value: ''}
address: {value: ''}
time: eventTime
---
# The CSV that the console's event history downloads.
name: cloudtrail
when:
  - {Event name: true, Event source: true}
  - {Event name: true, Event time: true, Source IP address: true}
empty: ['-', HIDDEN_DUE_TO_SECURITY_REASONS]
# Older downloads have this form. It names no zone, so an own profile must supply one.
timeFormat: ['%Y-%m-%d, %I:%M:%S %p']
actor: [User name, AWS access key]
action: Event name
result:
  - {path: Error code, pattern: 'AccessDenied|Unauthorized|Forbidden|AuthorizationError',
    value: denied}
  - {path: Error code, value: failure}
  # A failed sign-in has no error code, and the CSV omits the member that has its verdict.
  - {when: [{Event source: signin.amazonaws.com}, {Event name: ConsoleLogin}], value: ''}
  # Only a download with all columns shows that there was no error.
  - {when: {Event source: true, Event type: AwsApiCall}, value: success}
target: [Resource name, {path: Resources, pattern: '"resourceName": ?"([^"]+)"'}]
address: Source IP address
time: Event time
message: Event source
