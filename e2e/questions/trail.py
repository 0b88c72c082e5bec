"""A synthetic audit trail: Kubernetes 55 %, CloudTrail 40 % and Okta 5 %, at 100 events a second.

Machines cause nearly all events, a few of them most. What an auditor looks for is planted at a
fixed rate, so that a longer trail has more of it in proportion.
"""

import hashlib
import json
import random
import time
import uuid
from collections.abc import Iterator
from functools import cache
from typing import Any

TOPICS = ["kubernetes", "cloudtrail", "okta"]
EVENTS_PER_SECOND = 100
START = 1_790_000_000
LEAVER, PERSON = "leaver@example.com", "user20@example.com"
ADDRESS, KEY = "198.51.100.23", "AKIAEXAMPLELEAKED001"
CHANGES = ["AttachUserPolicy", "AttachRolePolicy", "PutRolePolicy", "CreateAccessKey"]
CALLS = [
    *["s3:GetObject", "kms:Decrypt", "sts:AssumeRole", "s3:PutObject", "ec2:DescribeInstances"],
    *["logs:CreateLogStream", "secretsmanager:GetSecretValue", "ecr:BatchGetImage"],
    *(f"{name}:List{noun}" for name in ("ec2", "rds", "eks") for noun in ("Tags", "Snapshots")),
]
RESOURCES = ["configmaps", "pods", "secrets", "endpoints", "services", "deployments", "jobs"]
VERBS = ["get", "list", "watch", "update", "patch", "create", "delete"]
SIGN_INS = ["user.authentication.sso", "policy.evaluate_sign_on", "user.session.start"]
Event = dict[str, Any]


@cache
def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:32]


class Trail:
    """With `is_odd`, a few events are longer than a payload, or have a long error."""

    def __init__(self, is_odd: bool) -> None:
        self.random, self.is_odd = random.Random(1), is_odd
        self.second, self.stamp = 0, ""

    def skewed(self, size: int) -> int:
        """A number below `size`. Its frequency falls about as its reciprocal."""
        return int((size + 1) ** self.random.random()) - 1

    def happens(self, probability: float) -> bool:
        return self.random.random() < probability

    def new_id(self) -> str:
        return str(uuid.UUID(int=self.random.getrandbits(128)))

    def kubernetes(self, user: str = "", uri: str = "", **reference: str) -> Event:
        number, verb = self.skewed(400), VERBS[self.skewed(len(VERBS))]
        namespace, address = f"team-{number % 40}", f"10.1.{number % 20}.{number // 20}"
        if not user and self.happens(0.005):
            user = f"user{21 + self.skewed(150)}@example.com"
        user = user or f"system:serviceaccount:{namespace}:app-{number}"
        name = f"web-{digest(f'{self.second // 3600}/{self.random.randrange(120)}')[:5]}"
        resource = RESOURCES[self.skewed(len(RESOURCES))]
        reference = {"resource": resource, "namespace": namespace, "name": name} | reference
        path = "/api/v1/namespaces/{namespace}/{resource}/{name}".format(**reference)
        is_denied, micros = number % 37 == 5 and self.happens(0.4), self.random.randrange(900_000)
        return {
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": "Metadata",
            "auditID": self.new_id(),
            "stage": "ResponseComplete",
            "requestURI": path + uri,
            "verb": verb,
            "user": {"username": user, "uid": digest(user), "groups": ["system:authenticated"]},
            "sourceIPs": [address],
            "userAgent": f"app-{number}/v1.4.0 (linux/amd64) kubernetes/3a1f9c2",
            "objectRef": reference | {"apiVersion": "v1"},
            "responseStatus": {"metadata": {}, "code": 403 if is_denied else 200},
            "requestReceivedTimestamp": f"{self.stamp}.{micros:06}Z",
            "stageTimestamp": f"{self.stamp}.{micros + self.random.randrange(9_000):06}Z",
            "annotations": {
                "authorization.k8s.io/decision": "forbid" if is_denied else "allow",
                "authorization.k8s.io/reason": f'RBAC: allowed by RoleBinding "app-{number}"',
            },
        }

    def cloudtrail(self, call: str = "", key: str = "", **members: object) -> Event:
        service, name = (call or CALLS[self.skewed(len(CALLS))]).split(":")
        number = self.skewed(120)
        host, role = self.random.randrange(1 + 60 // (number + 1)), f"service-{number}"
        account = str(111122223333 + number % 12)
        session = "i-0" + digest(f"{role}/{host}/{self.second // 86_400}")[:16]
        key = key or "ASIA" + digest(f"{session}/{self.second // 3600}")[:16].upper()
        principal = "AROA" + digest(role)[:17].upper()
        issuer = {"type": "Role", "principalId": principal, "accountId": account, "userName": role}
        request: Event = {"maxResults": 1000}
        if service == "s3":
            item = f"parts/{self.random.randrange(400)}/{self.skewed(10**7):07}.parquet"
            request = {"bucketName": f"data-{self.skewed(40)}", "key": item}
        if not call and self.happens(0.02):
            members |= {"errorCode": "AccessDenied", "errorMessage": f"{name} was refused"}
        return {
            "eventVersion": "1.09",
            "userIdentity": {
                "type": "AssumedRole",
                "principalId": f"{principal}:{session}",
                "arn": f"arn:aws:sts::{account}:assumed-role/{role}/{session}",
                "accountId": account,
                "accessKeyId": key,
                "sessionContext": {
                    "sessionIssuer": issuer | {"arn": f"arn:aws:iam::{account}:role/{role}"},
                    "attributes": {"mfaAuthenticated": "false"},
                },
            },
            "eventTime": f"{self.stamp}Z",
            "eventSource": f"{service}.amazonaws.com",
            "eventName": name,
            "awsRegion": "us-east-1" if self.happens(0.8) else "eu-west-1",
            "sourceIPAddress": f"10.3.{number}.{host}",
            "userAgent": f"aws-sdk-go-v2/1.30.{number % 5} os/linux lang/go#1.22.5 api/{service}",
            "requestParameters": request,
            "responseElements": None,
            "requestID": self.new_id(),
            "eventID": self.new_id(),
            "eventType": "AwsApiCall",
            "recipientAccountId": account,
            "tlsDetails": {"tlsVersion": "TLSv1.3", "cipherSuite": "TLS_AES_128_GCM_SHA256"},
        } | members

    def okta(self, address: str = "") -> Event:
        number, kind = self.random.randrange(200, 3_200), SIGN_INS[self.skewed(len(SIGN_INS))]
        user, app = f"user{number}@example.com", self.skewed(40)
        has_failed = kind == "user.session.start" and self.happens(0.05)
        if has_failed and self.happens(0.2):
            address = address or "192.0.2.77"
        return {
            "actor": {"id": f"00u{digest(user)[:17]}", "type": "User", "alternateId": user},
            "client": {
                "userAgent": {"rawUserAgent": f"Mozilla/5.0 (Macintosh) Chrome/12{number % 9}.0"},
                "ipAddress": address or f"100.64.{number // 250}.{number % 250}",
                "geographicalContext": {"city": f"City {number % 60}"},
            },
            "authenticationContext": {"externalSessionId": digest(f"{user}{self.second // 7200}")},
            "displayMessage": kind.replace(".", " "),
            "eventType": kind,
            "outcome": {"result": "FAILURE" if has_failed else "SUCCESS"},
            "published": f"{self.stamp}.{self.random.randrange(1000):03}Z",
            "severity": "INFO",
            "legacyEventType": "core.user_auth.login",
            "transaction": {"type": "WEB", "id": f"{self.random.getrandbits(108):027x}"},
            "uuid": self.new_id(),
            "version": "0",
            "target": [{"id": f"0oa{digest(str(app))[:17]}", "type": "AppInstance"}],
        }

    def planted(self) -> Event | None:
        """A rare event for this second. Each kind occurs in the first 30 seconds."""

        def is_due(offset: int, cycle: int) -> bool:
            return self.second % cycle == offset

        if is_due(0, 280):
            return self.kubernetes(PERSON)
        if is_due(5, 800):
            return self.kubernetes(resource="secrets", namespace="prod", name="db-password")
        if is_due(10, 2_500):
            return self.kubernetes(resource="clusterrolebindings")
        if is_due(15, 1_000):
            return self.kubernetes(uri="/exec?command=psql", resource="pods")
        if is_due(1, 2_500):
            return self.cloudtrail(f"iam:{self.random.choice(CHANGES)}")
        if is_due(6, 2_000):
            return self.cloudtrail("signin:ConsoleLogin", additionalEventData={"MFAUsed": "No"})
        if is_due(11, 100):
            return self.cloudtrail("signin:ConsoleLogin", additionalEventData={"MFAUsed": "Yes"})
        if self.second in (22, 24, 29):
            return self.kubernetes(LEAVER)
        if self.second in (21, 23):
            return self.cloudtrail(key=KEY, userAgent="aws-cli/2.17.4 os/linux#6.8-kali")
        if self.second in (7, 27):
            return self.okta(ADDRESS)
        if self.is_odd and is_due(3, 500):
            return self.cloudtrail(responseElements={"policy": self.random.randbytes(80_000).hex()})
        if self.is_odd and is_due(8, 500):
            return self.cloudtrail(errorCode="AccessDenied", errorMessage="no such role " * 46)
        return None

    def requests(self, seconds: int) -> Iterator[tuple[str, bytes]]:
        """The topic and the lines of each second."""
        encode = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode
        for second in range(seconds):
            self.second, self.stamp = second, time.strftime("%FT%T", time.gmtime(START + second))
            topic = TOPICS[2 if second % 20 == 7 else 1 if second % 5 in (1, 3) else 0]
            events = [getattr(self, topic)() for _ in range(EVENTS_PER_SECOND)]
            events[7] = self.planted() or events[7]
            yield topic, "\n".join(map(encode, events)).encode()
