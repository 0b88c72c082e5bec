"""The results that deliberately differ from those of a release, by its commit.

Any other difference fails, and so does an entry that matches none. An empty field may gain a value.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Correction:
    """The value that a field now has, in the one command or event that contains `text`."""

    text: str
    field: str
    value: object

    def explains(self, subject: str, field: str, value: object) -> bool:
        return self.text in subject and (field, value) == (self.field, self.value)


# An extract without anchors is not proved complete.
UNANCHORED = Correction("verify", "exit", 3)
EXIT_CODES = {
    "c3529222": [UNANCHORED],
    "78b17372": [
        UNANCHORED,
        # As in 0.3: the anchor is stored, and a script that rolls back is asked nothing.
        Correction("monitor whose clock went back", "exit", 0),
        Correction("restore --roll-back beside an unreadable chain", "exit", 0),
    ],
    "b0f36f16": [UNANCHORED],
    "1af9391f": [UNANCHORED],
    "a21f7270": [UNANCHORED],
    "f8387b4a": [UNANCHORED],
    "4234a4c4": [UNANCHORED],
}

NOON = "2024-03-01T12:00:00.000Z"
# A later event of the same request counts as its action.
RECEIVED = Correction('"stage":"RequestReceived"', "action", "get-received")
FIELDS = {
    "c3529222": [
        RECEIVED,
        # A failed sign-in to AWS has no error code.
        Correction('"CredentialVerification":"Failure"', "outcome", "failure"),
        Correction('"ConsoleLogin":"Failure"', "outcome", "failure"),
        # A placeholder is no actor.
        Correction("HIDDEN_DUE_TO_SECURITY_REASONS", "actor", None),
        Correction('"type_name":"Authentication: Logon"', "actor", None),
        # The user was acted on.
        Correction('"action":"org.remove_member"', "actor", None),
        Correction('"class_uid":3001,"activity_name"', "actor", "admin-1"),
        Correction('"class_uid":3001,"action"', "actor", None),
        Correction('"actor_id":"admin-1"', "actor", "admin-1"),
        Correction('"actor":{"kind":"robot"}', "actor", None),
        # The time was that of the delivery.
        Correction("AWS API Call via CloudTrail", "eventTime", NOON),
        Correction('"sourcetype":"devops"', "eventTime", NOON),
        # The kind of a record, a verdict or a shipper's label is no action.
        Correction('"display_name":"oidc-ada"', "action", "read"),
        Correction('"operation":"delete","path":"secret/db"', "action", "delete"),
        Correction("auth/userpass/login/ada", "action", "update"),
        Correction("kv/data/db", "action", "read"),
        Correction('"type":"finding"', "action", "Create"),
        Correction('"action":"Allowed"', "action", None),
        Correction('"type":"syslog"', "action", "authenticate"),
        Correction('"type":"journal"', "action", "export"),
        Correction('"type":"postgres"', "action", None),
        # A log level is no outcome.
        Correction('"status":"info"', "outcome", "failure"),
    ],
    "78b17372": [
        RECEIVED,
        # Only the verdict of an attempt is a login.
        Correction('"message":"Invalid user eve', "action", "authenticate"),
        Correction("Invalid user eve from 2001:db8::1", "action", "authenticate"),
        Correction('"type":"syslog"', "action", "authenticate"),
        Correction("pam_unix(sshd:auth): authentication failure", "action", "authenticate"),
        Correction("fatal: Access denied for user", "action", "authenticate"),
        # An ECS event has the values of 0.3.
        Correction('"user_id":"u-1"', "actor", "u-1"),
        Correction('"user_id":"u-1"', "actorIds", ["u-1"]),
        Correction('"user_id":"u-1"', "eventTime", NOON),
    ],
    "b0f36f16": [RECEIVED],
    "1af9391f": [RECEIVED],
    "a21f7270": [RECEIVED],
}
