# Audit events, from audit_json.log, a stream, the REST API or the CSV export.
name: gitlab
roots: [details]
when:
  - {author_id: true, entity_type: true}
  - {author_name: true, entity_type: true}
  - {target_details: true, entity_type: true}
  - {Author ID: true, Entity Type: true}
# Negative ids stand for a caller without an account, such as a deploy key.
empty: ['-1', '-2', '-3', An unauthenticated user]
actor: [[author_name, author_email, author_id], [Author Name, Author Email, Author ID]]
action:
  - [event_type, event_name]
  - {path: failed_login, value: failed_login}
  - {path: with, value: login}
  - {path: change, value: 'change {}'}
  - {path: add, value: 'add {}'}
  - {path: remove, value: 'remove {}'}
  - [action, custom_message.action, custom_message, Action]
result:
  - {path: failed_login, value: failure}
  - {path: [event_type, event_name], pattern: 'login_failed|authentication_failed', value: failure}
  - {path: with, value: success}
  - {path: [event_type, event_name], pattern: '^authenticated_with_', value: success}
target: [target_details, entity_path, Target Details, Entity Path]
address: [ip_address, meta.remote_ip, IP Address]
time: [time, created_at, {path: Created At (UTC), zone: UTC}]
