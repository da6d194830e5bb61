package integration

import (
	"testing"

	"granary/core/lib/golden"
)

// TestObjectLockResponses compares the S3 responses for object lock with testdata/lock.txt.
func TestObjectLockResponses(t *testing.T) {
	_, c := newBucket(t, 9)
	v := &versionsTranscript{client: c}
	const k, lock = "/vault/backup", "/vault?object-lock"
	rule := func(inner string) string {
		return "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>" + inner +
			"</ObjectLockConfiguration>"
	}
	period := func(inner string) string {
		return rule("<Rule><DefaultRetention>" + inner + "</DefaultRetention></Rule>")
	}
	until := func(mode, date string) string {
		return "<Retention><Mode>" + mode + "</Mode><RetainUntilDate>" + date +
			"</RetainUntilDate></Retention>"
	}
	status := func(s string) string { return "<LegalHold><Status>" + s + "</Status></LegalHold>" }

	v.ask("GET", "/photos?object-lock", "")
	v.ask("PUT", "/photos?object-lock", rule(""))
	v.ask("PUT", "/photos/cat", "meow", "X-Amz-Object-Lock-Legal-Hold", "ON")
	v.ask("GET", "/photos/cat?retention", "")
	v.ask("PUT", "/vault", "", "X-Amz-Bucket-Object-Lock-Enabled", "true")
	v.ask("GET", "/vault?versioning", "")
	v.ask("PUT", "/vault?versioning",
		"<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>")
	v.ask("GET", lock, "")
	v.ask("PUT", lock, "<ObjectLockConfiguration><ObjectLockEnabled>Disabled</ObjectLockEnabled>"+
		"</ObjectLockConfiguration>")
	v.ask("PUT", lock, period("<Mode>GOVERNANCE</Mode><Days>1</Days><Years>1</Years>"))
	v.ask("PUT", lock, period("<Mode>governance</Mode><Days>1</Days>"))
	v.ask("PUT", lock, period("<Mode>GOVERNANCE</Mode><Days>0</Days>"))
	v.ask("PUT", lock, period("<Mode>GOVERNANCE</Mode><Years>1000</Years>"))

	v.ask("PUT", k, "x", "X-Amz-Object-Lock-Mode", "GOVERNANCE")
	v.ask("PUT", k, "x", "X-Amz-Object-Lock-Mode", "STRICT",
		"X-Amz-Object-Lock-Retain-Until-Date", "2040-01-01T00:00:00Z")
	v.ask("PUT", k, "x", "X-Amz-Object-Lock-Mode", "GOVERNANCE",
		"X-Amz-Object-Lock-Retain-Until-Date", "1999-01-01T00:00:00Z")
	v.ask("PUT", k, "x", "X-Amz-Object-Lock-Legal-Hold", "MAYBE")
	v.ask("PUT", k, "one", "X-Amz-Object-Lock-Mode", "GOVERNANCE",
		"X-Amz-Object-Lock-Retain-Until-Date", "2040-01-01T00:00:00Z", "X-Amz-Object-Lock-Legal-Hold", "ON")
	v.ask("HEAD", k, "")
	v.ask("GET", k+"?retention", "")
	v.ask("GET", k+"?legal-hold&versionId={0}", "")
	v.ask("DELETE", k+"?versionId={0}", "", "X-Amz-Bypass-Governance-Retention", "true")
	v.ask("PUT", k+"?legal-hold", status("off"))
	v.ask("PUT", k+"?legal-hold", status("OFF"))
	v.ask("HEAD", k, "")
	v.ask("DELETE", k+"?versionId={0}", "")
	v.ask("POST", "/vault?delete", "<Delete><Object><Key>backup</Key><VersionId>{0}</VersionId></Object>"+
		"</Delete>")
	v.ask("PUT", k+"?retention", until("GOVERNANCE", "2039-01-01T00:00:00Z"))
	v.ask("PUT", k+"?retention", until("GOVERNANCE", "1999-01-01T00:00:00Z"))
	v.ask("PUT", k+"?retention", until("NONE", "2041-01-01T00:00:00Z"))
	v.ask("PUT", k+"?retention", until("COMPLIANCE", "2041-01-01T00:00:00Z"))
	v.ask("PUT", k+"?retention", until("GOVERNANCE", "2041-01-01T00:00:00Z"))
	v.ask("PUT", k+"?retention", until("GOVERNANCE", "2039-01-01T00:00:00Z"),
		"X-Amz-Bypass-Governance-Retention", "true")
	v.ask("PUT", k+"?retention", "<Retention/>")
	v.ask("DELETE", k, "")
	v.ask("GET", k, "")
	v.ask("GET", k+"?versionId={0}", "")
	v.ask("DELETE", k+"?versionId={0}", "", "X-Amz-Bypass-Governance-Retention", "true")
	v.ask("DELETE", k+"?versionId={0}", "")

	v.ask("PUT", lock, period("<Mode>COMPLIANCE</Mode><Days>10</Days>"))
	v.ask("GET", lock, "")
	v.ask("PUT", k, "two")
	v.ask("DELETE", k+"?versionId={2}", "", "X-Amz-Bypass-Governance-Retention", "true")
	v.ask("PUT", k+"?retention", "<Retention/>", "X-Amz-Bypass-Governance-Retention", "true")
	v.ask("DELETE", "/vault", "")
	v.ask("PUT", "/vault/copy", "", "X-Amz-Copy-Source", "vault/backup", "X-Amz-Object-Lock-Legal-Hold", "ON")
	v.ask("GET", "/vault/copy?legal-hold", "")
	golden.Check(t, "testdata/lock.txt", v.b.String())
}
