package client

import (
	"context"
	"io"
	"net/http"
	"testing"
)

// TestConfirmAbsence checks which pairs of responses to HEAD and GET prove that a key is absent.
func TestConfirmAbsence(t *testing.T) {
	type response struct {
		status              int
		header, value, body string
	}
	var (
		proxy    = response{status: 404, body: "404 page not found"}
		store    = response{status: 404, header: "X-Amz-Request-Id", value: "1"}
		minio    = response{status: 404, header: "X-Minio-Error-Code", value: "NoSuchKey"}
		noKey    = response{status: 404, body: "<Error><Code>NoSuchKey</Code></Error>"}
		noBucket = response{status: 404, body: "<Error><Code>NoSuchBucket</Code></Error>"}
		object   = response{status: 200, body: "content"}
	)
	for _, tt := range []struct {
		name      string
		head, get response
		absent    bool
	}{
		{name: "a missing key", head: store, get: noKey, absent: true},
		{name: "a store without request IDs", head: response{status: 404}, get: noKey, absent: true},
		{name: "MinIO needs no second request", head: minio, get: proxy, absent: true},
		{name: "a key that is written meanwhile", head: store, get: object, absent: true},
		{name: "a lost bucket", head: store, get: noBucket},
		{name: "an outage", head: proxy, get: proxy},
		{name: "an outage that ends", head: proxy, get: object},
		{name: "a denial", head: response{status: 403}, get: noKey},
	} {
		against(t, func(w http.ResponseWriter, r *http.Request) {
			answer := tt.get
			if r.Method == http.MethodHead {
				answer = tt.head
				answer.body = ""
			}
			if answer.header != "" {
				w.Header().Set(answer.header, answer.value)
			}
			w.WriteHeader(answer.status)
			io.WriteString(w, answer.body)
		}, func(ctx context.Context, b *Bucket) {
			_, _, err := b.Head(ctx, "k", "")
			if err = b.ConfirmAbsence(ctx, "k", err); (err == nil) != tt.absent {
				t.Errorf("%s: %v", tt.name, err)
			}
		})
	}
}
