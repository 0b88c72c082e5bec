# The common schema of the Office 365 Management Activity API and of Purview's AuditData.
name: microsoft-365
when:
  - {CreationTime: true, Operation: true}
  - {OfficeWorkload: true, Operation: true}
empty: [Not Available, NOT-FOUND, Unknown, NA, None, <null>, 00000000-0000-0000-0000-000000000000]
zone: UTC
actor: [[UserId, UserKey]]
action: Operation
result:
  # Entra asks for a second factor or another step, so the sign-in has no result yet.
  - {when: {ErrorNumber: ['50072', '50074', '50076', '50079', '50097', '50125']}, value: ''}
  # For a sign-in, ResultStatus only describes the HTTP exchange.
  - {when: {Operation: UserLoginFailed}, value: failure}
  - {when: {ErrorNumber: '50140'}, value: ''}
  - {when: [{LogonError: true}, {ErrorNumber: {pattern: '^[1-9]'}}], value: failure}
  - {path: ResultStatus, map: {'True': success, 'False': failure}}
  - ResultStatus
target: [ObjectId, OfficeObjectId, MailboxOwnerUPN]
address: [ClientIP, ClientIPAddress, ActorIpAddress]
time: [CreationTime, TimeGenerated]
