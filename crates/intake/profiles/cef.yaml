# ArcSight's Common Event Format, alone or after the header of syslog.
name: cef
patterns:
  - ['^(?:<\d{1,3}>)?(?:(?P<time>[A-Z][a-z]{2} [ \d]?\d (?:\d{4} )?\d\d:\d\d:\d\d(?:\.\d+)?|',
    '\d{4}-\d\d-\d\dT\S+) (?:(?P<host>\S+) )?)?CEF:\d\|(?P<deviceVendor>(?:[^|\\]|\\.)*)\|',
    '(?P<deviceProduct>(?:[^|\\]|\\.)*)\|(?P<deviceVersion>(?:[^|\\]|\\.)*)\|',
    '(?P<deviceEventClassId>(?:[^|\\]|\\.)*)\|(?P<name>(?:[^|\\]|\\.)*)\|(?P<severity>[^|]*)\|',
    '(?P<rest>.*)']
# A value may have spaces, and ends before the next name.
pairs: '([\w.-]+)=((?:[^\s\\]|\\.)*(?: +(?:[^\s=\\]|\\.)+)*)(?: +|$)'
decode: {names: '.', path: $text, as: backslash}
actor: [[suser, suid]]
action: [act, name]
outcome: outcome
result:
  - {path: act, map: {'block*': denied, deny: denied, denied: denied, 'drop*': denied}}
  - outcome
target: [duser, request, filePath, fname, dhost, dst]
address: src
time: [rt, end, start, time]
message: [msg, name]
