# The default log format of FortiOS, alone or after the header of syslog.
name: fortigate
patterns:
  - '^(?:<\d{1,3}>)?(?:[\w:.+-]+ +){0,5}(?P<rest>(?:date|logver)=\S+ .*\blogid="?\d{10}.*)'
pairs: true
decode: {path: $text, as: quoted}
empty: [N/A]
actor: [user, unauthuser, xauthuser]
action: action
outcome: status
result:
  - status
  - {path: action, map: {deny: denied, 'block*': denied, dropped: denied, ssl-login-fail: failure,
    accept: success, pass: success, passthrough: success}}
target: [{path: [cfgpath, cfgobj], join: /}, hostname, dstip]
address: [srcip, remip, {path: ui, pattern: '\(([\d.]+|[\da-f]*:[\da-f:.]+)\)'}]
time: [eventtime, {when: {tz: true}, path: [date, time, tz], join: ' '}, {path: [date, time],
  join: ' '}]
message: [msg, logdesc, $text]
