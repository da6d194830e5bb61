package e2e

import (
	"io"
	"net/http"
	"reflect"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/cors"

	"granary/bench/content"
	"granary/bench/internal/proctest"
)

// checkCORS sets CORS rules and sends the requests that a browser would send for a page from another origin.
func checkCORS(t *proctest.T, client *minio.Core) {
	const origin = "https://app.example"
	ctx := t.Context()
	rules := []cors.Rule{{
		ID:            "app",
		AllowedOrigin: []string{"https://*.example"},
		AllowedMethod: []string{"GET", "PUT"},
		AllowedHeader: []string{"*"},
		ExposeHeader:  []string{"ETag"},
		MaxAgeSeconds: 60,
	}}
	t.Must(client.SetBucketCors(ctx, minioBucket, cors.NewConfig(rules)))
	if back := t.Get(client.GetBucketCors(ctx, minioBucket)); back == nil || !reflect.DeepEqual(back.CORSRules, rules) {
		t.Errorf("the rules are %+v", back)
	}

	putObject(t, client, minioBucket, "page", content.Content{ID: 8, Size: 1000})
	u := t.Get(client.PresignedGetObject(ctx, minioBucket, "page", time.Minute, nil))
	for _, ask := range []struct {
		method, origin string
		status         int
		allowed        string
	}{
		{http.MethodOptions, origin, http.StatusOK, origin},
		{http.MethodGet, origin, http.StatusOK, origin},
		{http.MethodOptions, "https://evil.test", http.StatusForbidden, ""},
		{http.MethodGet, "https://evil.test", http.StatusOK, ""},
	} {
		req := t.Get(http.NewRequestWithContext(ctx, ask.method, u.String(), nil))
		req.Header.Set("Origin", ask.origin)
		if ask.method == http.MethodOptions {
			req.Header.Set("Access-Control-Request-Method", "GET")
		}
		resp := t.Get(http.DefaultClient.Do(req))
		t.Get(io.Copy(io.Discard, resp.Body))
		t.Must(resp.Body.Close())
		if got := resp.Header.Get("Access-Control-Allow-Origin"); resp.StatusCode != ask.status || got != ask.allowed {
			t.Errorf("%s from %s: %d, allowed %q; want %d, %q", ask.method, ask.origin, resp.StatusCode, got,
				ask.status, ask.allowed)
		}
	}

	t.Must(client.SetBucketCors(ctx, minioBucket, nil))
	if back := t.Get(client.GetBucketCors(ctx, minioBucket)); back != nil {
		t.Errorf("the deleted rules are %+v", back)
	}
}
