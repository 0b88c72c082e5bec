# The messages of sudo. Success means that it allowed the command.
name: sudo
when:
  - {$program: [sudo, sudo-rs]}
  - {$program: false, $text: {pattern: '^ *\S+ : .*PWD=.* ; COMMAND=|^pam_\w+\(sudo'}}
patterns:
  - {action: sudo, result: success,
    pattern: '^ *(?P<user>\S+) : +(?:HOST|TTY|CHROOT|PWD)=.*? ; COMMAND=(?P<target>.*)'}
  - {action: sudo, result: denied,
    pattern: '^ *(?P<user>\S+) : (?:user NOT |command not allowed).*? ; COMMAND=(?P<target>.*)'}
  - {action: sudo, result: failure,
    pattern: ['^ *(?P<user>\S+) : (?:\d+ incorrect password|a password is required|',
      'unknown user).*? ; COMMAND=(?P<target>.*)']}
  - {action: sudo,
    pattern: ['^ *(?P<user>\S+) : (?:.*? ; COMMAND=(?P<target>.*)|\(command continued\))']}
  - {action: authenticate, result: failure,
    pattern: ['^pam_\w+\(sudo(?:-i)?:auth\): (?:authentication failure;.*? ruser=(?P<user>\S*)|',
      'auth could not identify password for \[(?P<asked>[^\]]+))']}
  - {action: session-open, result: success,
    pattern: ['^pam_\w+\(sudo(?:-i)?:session\): session opened for user ',
      '(?P<target>[^\s(]+)\S* by (?P<user>[^\s(]*)']}
  - {action: session-close, result: success,
    pattern: '^pam_\w+\(sudo(?:-i)?:session\): session closed for user (?P<target>[^\s(]+)'}
decode: [{path: $text, as: octal}, {path: $text, as: backslash}]
actor: [user, asked]
action: action
result: [result, {when: {target: false}, value: ''}]
target: target
address: {value: ''}
message: $text
