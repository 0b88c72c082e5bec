# A row of LOGIN_HISTORY.
name: snowflake
when: {EVENT_TIMESTAMP: true, EVENT_TYPE: true, IS_SUCCESS: true}
actor: USER_NAME
action: EVENT_TYPE
result: {path: IS_SUCCESS, map: {'YES': success, 'NO': failure}}
address: CLIENT_IP
time: EVENT_TIMESTAMP
---
# Such a row that was shipped as text, with its columns in the order of the view.
name: snowflake
patterns:
  - ['^"?\d+"?,"?(?P<time>\d{4}-\d\d-\d\d[^,"]+)"?,"?(?P<type>LOGIN)"?,"?(?P<user>[^,"]*)"?,',
    '"?(?P<from>[^,"]*)"?,(?:.*,)?"?(?P<success>YES|NO)"?(?:,|$)']
actor: user
action: type
result: {path: success, map: {'YES': success, 'NO': failure}}
address: from
time: time
message: $text
