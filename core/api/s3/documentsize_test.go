package s3_test

import (
	"fmt"
	"strings"
	"testing"
)

func TestLargeDocumentsAsPeopleWriteThem(t *testing.T) {
	w := newWorld(t)
	var rules strings.Builder
	for n := range 1000 {
		fmt.Fprintf(&rules, "<Rule><ID>expire-%036d</ID><Filter><Prefix>customers/%036[1]d/</Prefix></Filter>"+
			"<Status>Enabled</Status><Expiration><Days>30</Days></Expiration><NoncurrentVersionExpiration>"+
			"<NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration></Rule>", n)
	}
	w.must(200, ask{
		method: "PUT",
		target: "/bucket?lifecycle",
		body:   "<LifecycleConfiguration>" + rules.String() + "</LifecycleConfiguration>",
	})

	const compact = `{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::bucket/a b"}}`
	w.must(204, ask{method: "PUT", target: "/bucket?policy", body: strings.Repeat(" ", 200<<10) + compact})
	if _, body := w.must(200, ask{method: "GET", target: "/bucket?policy"}); body != compact {
		t.Errorf("stored %.200q", body)
	}
}
