# The common and combined access logs of Apache and nginx, also with a virtual host in front and
# with further values behind. A client chooses its user name, in which both servers escape quotes.
name: access-log
patterns:
  - - '^(?:[\w.-]+(?::\d+)? )??(?P<from>[\w.:\[\]-]+)(?:, [\w.:]+)* - (?P<user>""|(?:[^"\\]|\\.)+?)'
    - &time ' \[(?P<time>\d\d/[A-Za-z]{3}/\d{4}:[\d:.]+ [+-]\d{4})\] '
    - &request '"(?:(?P<method>[A-Z][A-Z-]*) (?P<path>(?:[^\s"\\]|\\.)+))?(?:[^"\\]|\\.)*" '
    - &status '(?P<status>\d{3})(?: |$)'
  # With the name that identd has reported.
  - ['^(?P<from>\S+) \S+ (?P<user>\S+)', *time, *request, *status]
empty: ['-', '""']
timeFormat: '%d/%b/%Y:%H:%M:%S%.f %z'
actor: user
action: method
outcome: status
result:
  path: status
  map: {'401': denied, '403': denied, '1*': success, '2*': success, '3*': success, '4*': failure,
    '5*': failure}
target: path
address: from
time: time
message: $text
