# The headers of RFC 5424, of RFC 3164 and the files of rsyslog, and of container runtimes.
# RFC 3164 names neither year nor zone: unless a profile supplies them, they are assumed.
name: syslog
patterns:
  - ['^(?:\d+ )?<\d{1,3}>1 (?P<time>\S+) (?P<host>\S+) (?P<program>\S+) \S+ \S+ (?:-|',
    '(?:\[(?:[^\]\\]|\\.)*\])+) *(?:\xEF\xBB\xBF)?(?P<message>.*)']
  - '^(?P<time>\d{4}-\d\d-\d\dT\S+) std(?:out|err) F (?P<message>.*)'
  - ['^(?:<\d{1,3}>)?(?P<time>[A-Z][a-z]{2} [ \d]?\d (?:\d{4} )?\d\d:\d\d:\d\d',
    '(?:\.\d+)?|\d{4}-\d\d-\d\dT\S+) (?:(?P<host>[^\s=]+) )??(?:[^\s:\[]*/)?',
    '(?P<program>[^\s:\[=]+)(?:\[\d+\])?(?: <\w+>)?: +',
    '(?:message repeated \d+ times: \[ (?P<repeated>.*)\]$|(?P<message>.*))']
# rsyslog writes a line break as #012.
decode: {path: $text, as: octal}
empty: ['-']
unwrap: [repeated, message]
program: program
time: time
message: [repeated, message]
