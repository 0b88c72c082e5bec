"""The test's own access to the versioned bucket. It bypasses the proxy and the product."""

import re
import subprocess
from dataclasses import dataclass
from urllib.parse import quote

ACCESS_KEY, SECRET_KEY = "robustness", "only-for-tests"
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


@dataclass(frozen=True)
class Bucket:
    url: str

    def send(self, method: str, *targets: str, body: bytes = b"") -> bytes:
        command = ["curl", "--silent", "--fail", "--noproxy", "*", "--max-time", "60"]
        command += ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{ACCESS_KEY}:{SECRET_KEY}"]
        command += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--request", method]
        command += ["--data-binary", "@-"] if method == "PUT" else []
        command += [self.url + target for target in targets]
        return subprocess.run(command, input=body, capture_output=True, check=True).stdout

    def create(self) -> None:
        self.send("PUT", "")
        self.send("PUT", "?versioning=", body=VERSIONING)

    def keys(self, prefix: str) -> list[str]:
        """Lists the keys that start with a prefix, in order."""
        keys: list[str] = []
        while True:
            after = quote(keys[-1] if keys else prefix[:-1], safe="")
            query = f"?list-type=2&prefix={quote(prefix, safe='')}&start-after={after}"
            page = self.send("GET", query).decode()
            keys += re.findall("<Key>(.*?)</Key>", page)
            if "<IsTruncated>true" not in page:
                return keys

    def get(self, key: str) -> bytes:
        return self.send("GET", f"/{key}")

    def put(self, key: str, content: bytes) -> None:
        self.send("PUT", f"/{key}", body=content)

    def delete(self, *keys: str) -> None:
        self.send("DELETE", *(f"/{key}" for key in keys))
