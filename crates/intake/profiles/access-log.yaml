# The common and combined access logs of Apache and nginx, also with a virtual host in front and
# with further values behind. A client chooses its user name, in which both servers escape quotes.
name: access-log
patterns:
  - - '^(?:[\w.-]+(?::\d+)? )??(?P<from>[\w.:\[\]-]+)(?:, [\w.:]+)* - (?P<user>""|(?:[^"\\]|\\.)+?)'
    - &time ' \[(?P<time>\d\d/[A-Za-z]{3}/\d{4}:[\d:.]+ [+-]\d{4})\] '
    # Both servers log a space in the URL as the client has sent it.
    - &request '"(?:(?P<method>[A-Z][A-Z-]*) (?P<path>(?:[^\s"\\]|\\.)(?:[^"\\]|\\.)*?)'
    - &protocol '(?: +HTTP/[\d.]+)?|(?:[^"\\]|\\.)*)" '
    - &status '(?P<status>\d{3})(?: |$)'
  # With the name that identd has reported.
  - ['^(?P<from>\S+) \S+ (?P<user>\S+)', *time, *request, *protocol, *status]
# A shipper that has parsed the line keeps it beside its own fields, and may know more than it says.
yieldsToWrapper: true
decode: {path: $text, as: backslash}
empty: ['-', '""']
timeFormat: '%d/%b/%Y:%H:%M:%S%.f %z'
# Most requests are anonymous, and a malformed one has neither method nor path.
actor: [user, {value: ''}]
action: [method, {value: ''}]
outcome: status
result:
  path: status
  map: {'401': denied, '403': denied, '1*': success, '2*': success, '3*': success, '4*': failure,
    '5*': failure}
target: [path, {value: ''}]
address: from
time: time
message: $text
