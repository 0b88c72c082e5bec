# The files that CloudWatch Logs exports to S3. Each line has the time of its delivery, and then
# the event.
name: cloudwatch
patterns: '^(?P<time>\d{4}-\d\d-\d\dT[\d:.]+Z) (?P<message>\{.*)'
unwrap: message
time: time
message: message
---
# An event of a subscription, as Firehose and Lambda get it.
name: cloudwatch
events: logEvents
when: {id: {pattern: '^\d{50,60}$'}, timestamp: true, message: true}
unwrap: message
time: timestamp
message: message
