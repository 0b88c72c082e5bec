# The messages of OpenSSH's server. A client chooses the name that it tries, so each pattern takes
# the address from the end of the line. An attempt writes several lines, and only its verdict is a
# `login`.
name: sshd
when:
  - {$program: [sshd, sshd-session, sshd-auth, sshd(pam_unix)]}
  - {$program: false, $text: {pattern: '^(Accepted|Failed) \S+ for .* ssh2|^pam_\w+\(sshd:'}}
patterns:
  - {action: login, result: success,
    pattern: '^Accepted \S+ for (?P<user>.+?) from (?P<from>\S+) port \d+'}
  # With this method, only PAM's error is logged for every attempt.
  - {action: authenticate, result: failure,
    pattern: ['^Failed keyboard-interactive/pam for (?:(?:invalid|illegal) user )?(?P<user>.*) ',
      'from (?P<from>\S+) port \d+']}
  - {action: login, result: failure,
    pattern: ['^(?:error: )?PAM: (?:[Aa]uthentication (?:failure|error)|User not known.*?|',
      'unknown user|Permission denied) for (?:(?:invalid|illegal) user )?(?P<user>.*) from ',
      '(?P<from>\S+)']}
  - {action: login, result: failure,
    pattern: ['^Failed \S+ for (?:(?:invalid|illegal) user )?(?P<user>.*) from ',
      '(?P<from>\S+) port \d+']}
  - {action: authenticate, result: failure,
    pattern: '^(?:Invalid|Illegal) user (?P<user>.*) from (?P<from>\S+)(?: port \d+)?\s*$'}
  - {action: authenticate, result: failure,
    pattern: ['^(?:error: )?maximum authentication attempts exceeded for ',
      '(?:(?:invalid|illegal) user )?',
      '(?P<user>.*) from (?P<from>\S+)']}
  - {action: authenticate, result: failure,
    pattern: ['^(?:pam_\w+\(sshd:auth\): |(?:PAM )?\d+ more )?authentication failures?;.*? rhost=',
      '(?P<from>\S*)(?: +user=(?P<user>\S+))?']}
  - {action: authenticate, result: failure,
    pattern: ['^(?:input_userauth_request: invalid user|',
      'Disconnecting: Too many authentication failures for) (?P<user>\S+)']}
  - {action: authenticate, result: denied,
    pattern: '^User (?P<user>\S+) (?:from (?P<from>\S+) )?not allowed because'}
  - {action: authenticate, result: denied,
    pattern: '^fatal: Access denied for user (?P<user>.+) by PAM account configuration'}
  - {action: authenticate, result: denied, user: root,
    pattern: '^ROOT LOGIN REFUSED FROM (?P<from>\S+)'}
  - {action: session-open, result: success,
    pattern: '^(?:pam_\w+\(sshd:session\): )?session opened for user (?P<user>[^\s(]+)'}
  - {action: session-close, result: success,
    pattern: '^(?:pam_\w+\(sshd:session\): )?session closed for user (?P<user>[^\s(]+)'}
  - {action: disconnect,
    pattern: ['^(?:Disconnected from|Disconnecting|Connection (?:closed|reset) by|',
      'Received disconnect from) (?:(?:authenticating |invalid )?user (?P<user>.*) )?',
      '(?P<from>[\da-fA-F]*[.:][\da-fA-F.:]*[\da-fA-F])(?: port \d+|: | \[|$)']}
  - {action: subsystem,
    pattern: '^subsystem request for (?P<target>\S+) by user (?P<user>[^\s,]+)'}
  # One rule of a PAM stack does not decide the login.
  - {action: authenticate,
    pattern: ['^pam_succeed_if\(sshd:\w+\): requirement ".*?" (?:not|was) met by user ',
      '"(?P<user>.*)"']}
  - {action: authenticate,
    pattern: ['^(?:Postponed|Partial) \S+ for (?:invalid user )?(?P<user>.*) from ',
      '(?P<from>\S+) port \d+']}
  - {action: authenticate,
    pattern: ['^pam_\w+\(sshd:auth\): authentication success;.*? rhost=(?P<from>\S*) +user=',
      '(?P<user>.+)']}
  - {action: connect, pattern: '^Connection from (?P<from>\S+) port \d+'}
decode: {path: $text, as: backslash}
actor: user
action: action
result: [result, {value: ''}]
target: [target, {value: ''}]
address: from
message: $text
