# Windows events as JSON: from NXLog, Winlogbeat, Fluent Bit, the OpenTelemetry Collector,
# PowerShell and converters of EVTX. The action is the event's number, unless the shipper names it.
name: windows
roots: [winlog, winlog.event_data, winlog.user_data, Event.System, Event.EventData,
  Event.UserData.LogFileCleared, System, EventData, event_data, event_data.data]
when:
  - {EventID: true, Channel: true}
  - {EventID: true, SourceName: true}
  - {EventID: true, ProviderName: true}
  - {EventID: true, Computer: true}
  - {event_id: true, channel: true, computer_name: true}
  - {event_id.id: true, channel: true}
  - {winlog.event_id: true}
  - {Id: true, LogName: true, ProviderName: true}
empty: ['-', S-1-0-0, NULL SID]
actor:
  # Winlogbeat has chosen the user already.
  - when: {winlog: true}
    path: [/user/name, /user/id]
  # In these events the target account signs in or out, and the subject is the system.
  - when: &signs_in
      - EventID: &sign_ins [4624, 4625, 4634, 4647, 4768, 4769, 4770, 4771, 4776, 4800, 4801, 4802,
          4803]
      - event_id: *sign_ins
      - event_id.id: *sign_ins
      - 'EventID.#text': *sign_ins
      - {Id: *sign_ins, LogName: Security}
    path: [TargetUserName, TargetUserSid, TargetSid]
  # Fluent Bit and PowerShell give the values without their names.
  - when: [{EventID: &sixth [4624, 4625], Channel: Security}, {Id: *sixth, LogName: Security}]
    path: [StringInserts.5, Properties.5.Value]
  - when: [{EventID: &second [4634, 4647, 4776, 4800, 4801, 4802, 4803], Channel: Security},
      {Id: *second, LogName: Security}]
    path: [StringInserts.1, Properties.1.Value]
  - when: [{EventID: &first [4768, 4769, 4770, 4771], Channel: Security},
      {Id: *first, LogName: Security}]
    path: [StringInserts.0, Properties.0.Value]
  - {when: *signs_in, value: ''}
  # A failed sign-in to SQL Server.
  - when: &sql_server
      - {EventID: 18456, ProviderName: &mssql {pattern: ^MSSQL}}
      - {EventID: 18456, SourceName: *mssql}
      - {Id: 18456, ProviderName: *mssql}
    path: [StringInserts.0, Properties.0.Value]
  - [SubjectUserName, SubjectUserSid]
  - when: [{Channel: Security}, {LogName: Security}]
    path: Message
    pattern: ['^[^\n]*\s+(?:Creator )?Subject ?:\s+Security ID:[^\n]*\s+Account Name:\t+',
      '([^\s-][^\r\n]*)']
  - {when: {EventID: [4778, 4779]}, path: AccountName}
  - {when: [{Channel: &sysmon Microsoft-Windows-Sysmon/Operational}, {channel: *sysmon}],
    path: User}
  - {when: [{Channel: [*sysmon, Security]}, {channel: [*sysmon, Security]}], value: ''}
  # Elsewhere, the account under which the event was written.
  - {when: {AccountType: true}, path: [AccountName, UserID]}
action: [event.action, EventID, event_id, event_id.id, 'EventID.#text', Id]
outcome: event.outcome
result:
  - event.outcome
  # Keywords is a mask, whose bit 52 means a failed audit and bit 53 a successful one. A shipper may
  # write several of them as a list, of which a condition tests each element.
  - when:
      - keywords: &failed {pattern: ['(?i)^0x[\da-f]{0,2}[13579bdf][\da-f]{13}$|Audit ?Failure|',
          '^(?:-9218868437227405312|9227875636482146304|40532396646334464|4503599627370496)$']}
      - Keywords: *failed
      - KeywordsDisplayNames: *failed
      - EventType: [AUDIT_FAILURE, Audit Failure, FailureAudit]
    value: failure
  - when:
      - keywords: &succeeded {pattern: ['(?i)^0x[\da-f]{0,2}[2367abef][\da-f]{13}$|Audit ?Success|',
          '^(?:-9214364837600034816|9232379236109516800|45035996273704960|9007199254740992|',
          '4620693217682128896)$']}
      - Keywords: *succeeded
      - KeywordsDisplayNames: *succeeded
      - EventType: [AUDIT_SUCCESS, Audit Success, SuccessAudit]
    value: success
  - {when: *sql_server, value: failure}
  # Other logs state no result, and their providers give the same numbers other meanings.
  - when:
      - Channel: &other_log {pattern: '^(?:Application|System|Setup|Windows PowerShell)$|/'}
      - channel: *other_log
      - LogName: *other_log
      - ProviderName: &other_provider [Microsoft-Windows-EventSystem, EventSystem]
      - SourceName: *other_provider
    value: ''
  - when: [{EventID: 4625}, {event_id: 4625}, {event_id.id: 4625}, {'EventID.#text': 4625},
      {Id: 4625, LogName: Security}]
    value: failure
target:
  - {when: *signs_in, path: [Hostname, Computer, computer_name, computer, MachineName]}
  - NewProcessName
  - [TargetUserName, ObjectName, ServiceName, TaskName, ShareName]
address:
  - [source.ip, IpAddress, ClientAddress]
  - when: [{EventID: 4624, Channel: Security}, {Id: 4624, LogName: Security}]
    path: [StringInserts.18, Properties.18.Value]
  - when: [{EventID: 4625, Channel: Security}, {Id: 4625, LogName: Security}]
    path: [StringInserts.19, Properties.19.Value]
  - when: [{EventID: 4648, Channel: Security}, {Id: 4648, LogName: Security}]
    path: [StringInserts.12, Properties.12.Value]
  - when: [{EventID: 4768, Channel: Security}, {Id: 4768, LogName: Security}]
    path: [StringInserts.9, Properties.9.Value]
  - when: [{EventID: &tickets [4769, 4771], Channel: Security},
      {Id: *tickets, LogName: Security}]
    path: [StringInserts.6, Properties.6.Value]
  - when: [{EventID: 4770, Channel: Security}, {Id: 4770, LogName: Security}]
    path: [StringInserts.4, Properties.4.Value]
  - when: [{EventID: &sessions [4778, 4779, 5140, 5145], Channel: Security},
      {Id: *sessions, LogName: Security}]
    path: [StringInserts.5, Properties.5.Value]
  - {when: *sql_server, path: [Message, message], pattern: '\[CLIENT: ([\da-f.:]+)\]\s*$'}
  # A shipper may send only the rendered message.
  - when: *signs_in
    path: [Message, message]
    pattern: '\n\s*(?:Source Network|Client) Address:\t+([^\s-]\S*)'
  # A local sign-in has none.
  - {when: *signs_in, value: ''}
# NXLog writes EventTime in the host's zone, which the event does not name.
time:
  - ['@timestamp', 'TimeCreated.#attributes.SystemTime', TimeCreated.SystemTime,
    TimeCreated.@SystemTime, TimeCreated, system_time, TimeGenerated, EventTime]
  - {path: UtcTime, zone: UTC}
---
# The same events as XML.
name: windows
patterns:
  - ['^\s*(?:<\?xml[^>]*>\s*)?<Event[\s>].*?<EventID[^>]*>(?P<id>\d+)<',
    '(?:.*?<Keywords>(?P<keywords>\w+)<)?(?:.*?SystemTime=["''](?P<time>[^"'']+))?']
pairs: '<(?:Data Name=["''])?(\w+)["'']?>([^<]+)</'
decode: {names: '.', path: $text, as: xml}
empty: ['-', S-1-0-0, NULL SID]
actor:
  - when: &signs_in {id: [4624, 4625, 4634, 4647, 4768, 4769, 4770, 4771, 4776, 4800, 4801, 4802,
      4803]}
    path: [TargetUserName, TargetUserSid, TargetSid]
  - {when: *signs_in, value: ''}
  - [SubjectUserName, SubjectUserSid]
  - {when: {id: [4778, 4779]}, path: AccountName}
  - {when: &sql_server {id: 18456, $text: {pattern: 'Name=["'']MSSQL'}}, path: Data}
  - {when: {Channel: Microsoft-Windows-Sysmon/Operational}, path: User}
action: id
result:
  - {path: Keywords, pattern: '(?i)^0x[\da-f]{0,2}[13579bdf][\da-f]{13}$', value: failure}
  - {path: Keywords, pattern: '(?i)^0x[\da-f]{0,2}[2367abef][\da-f]{13}$', value: success}
  - when: [{Keywords: true}, {Channel: {pattern: '^(?:Application|System|Setup)$|/'}}]
    value: ''
  - {path: id, map: {'4624': success, '4625': failure}}
target:
  - {when: *signs_in, path: Computer}
  - NewProcessName
  - [TargetUserName, ObjectName, ServiceName, TaskName, ShareName]
address:
  - [IpAddress, ClientAddress]
  - {when: *sql_server, path: $text, pattern: '.*<Data> ?\[CLIENT: ([\da-f.:]+)\]</Data>'}
  - {when: *signs_in, value: ''}
time: [time, {path: $text, pattern: 'SystemTime=["'']([^"'']+)'}]
message: $text
---
# The CSV that an English Event Viewer saves. Its last column has the message, but no name. Its time
# is local, and with slashes the order of day and month depends on the host's region.
name: windows
when: {Event ID: true, Date and Time: true, Source: true}
empty: ['-', NULL SID]
timeFormat: ['%d.%m.%Y %H:%M:%S']
actor:
  # In these events the subject is the system, and a later section names who signs in.
  - when: &signs_in {Event ID: {pattern: '^4(?:62[45]|76[89]|77[016])\b'}}
    path: &message [column6, Message, Description]
    pattern: ['\n(?:(?:New Logon|Account For Which Logon Failed|Account Information):\s+',
      '(?:Security ID:[^\n]*\s+)?Account Name|Logon Account):\t+([^\s-][^\r\n]*)']
  - {when: *signs_in, value: ''}
  - path: *message
    pattern: ['^[^\n]*\s+(?:Creator )?Subject ?:\s+(?:Security ID:[^\n]*\s+)?Account Name:\t+',
      '([^\s-][^\r\n]*)']
  - User
action: Event ID
result:
  - {path: [Keywords, Level], pattern: Audit Failure, value: failure}
  - {path: [Keywords, Level], pattern: Audit Success, value: success}
  - {when: {Source: {pattern: EventSystem$}}, value: ''}
  - {when: {Event ID: 4625}, value: failure}
  - {when: {Level: true}, value: ''}
target:
  - {when: *signs_in, path: Computer}
  - {when: *signs_in, value: ''}
  - path: *message
    pattern: ['(?:New Process Name|Object Name|Task Name|Share Name|Group Name|',
      '\n(?:New|Target) Account:\s+Security ID:[^\n]*\s+Account Name): ?\t+([^\s-][^\r\n]*)']
# Other messages quote text that their subject has chosen, such as a command line.
address:
  when: [*signs_in, {Event ID: [4648, 4778, 4779, 5140, 5145]}]
  path: *message
  pattern: '\n\s*(?:Source Network|Source|Client) Address:\t+([^\s-]\S*)'
time: Date and Time
message: {path: *message}
