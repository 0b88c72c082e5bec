# The CSV that Microsoft Sentinel and Log Analytics export. The tables of Entra, Microsoft 365,
# Azure's activity and Windows events have the profiles of those sources; this has all others.
name: sentinel
when: [{'TimeGenerated [UTC]': true}, {'TimeGenerated [Local Time]': true}]
empty: ['-']
unwrap: [SyslogMessage, Message, message, log, AuditData]
program: ProcessName
actor:
  - [UserIdentityArn, UserIdentityUserName, UserIdentityPrincipalid]
  - [Actor, ActorUsername]
  - [UserPrincipalName, AccountUpn, User, Username, UserName, Account, AccountName, SourceUserName]
  - [InitiatingProcessAccountUpn, InitiatingProcessAccountName]
action: [Action, EventName, ActionType, OperationName, Operation, Activity, AlertName, EventID]
outcome: [outcome, result, status, Outcome, Result, Status, EventResult, EventOutcome]
result:
  - {path: ErrorCode, pattern: 'AccessDenied|Unauthorized', value: denied}
  - {when: {AWSRegion: true}, path: ErrorCode, value: failure}
  - {when: {UserPrincipalName: true}, path: ResultType, map: {'0': success, '50126': failure}}
  - [outcome, result, status, Outcome, Result, Status, EventResult, EventOutcome]
target: [target, resource, Target, DestinationUserName, DestinationHostName, DeviceName,
  CompromisedEntity]
address: [client_ip, clientIp, source_ip, sourceIp, ip_address, ipAddress, ip, IP, IPAddress,
  IpAddress, SourceIP, SourceIpAddress, SrcIpAddr, ClientIP]
time:
  - {path: [eventTime, timestamp, time, Timestamp, Time], zone: UTC}
  - {path: 'TimeGenerated [UTC]', pattern: '^\d{4}-.*', zone: UTC}
  - {path: 'TimeGenerated [UTC]', value: '{} UTC'}
  - 'TimeGenerated [Local Time]'
message: [SyslogMessage, Message, RenderedDescription, Description]
