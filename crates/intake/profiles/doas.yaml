# The messages of doas. Success means that it allowed the command.
name: doas
when: {$program: doas}
patterns:
  - {result: success, pattern: '^(?P<user>\S+) ran command (?P<target>.*) as \S+ from '}
  - {result: denied,
    pattern: '^(?:command not permitted|failed command) for (?P<user>[^\s:]+): (?P<target>.*)'}
  - {result: failure, pattern: '^failed auth for (?P<user>\S+)'}
actor: user
action: {value: doas}
result: result
target: target
address: {value: ''}
message: $text
