package applycmd

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"granary/core/api/admin"
	"granary/core/api/admin/bucketapi"
	"granary/core/rt/outbound"
	"granary/core/store/bucket"
	"granary/prod/internal/cli/internal/app"
)

// webhookManifest declares a shared webhook. Its fields replace the current ones.
type webhookManifest struct {
	URL     string   `toml:"url"`
	Buckets []string `toml:"buckets"` // names or patterns of the buckets that may use it; all if empty

	AllowHTTP bool `toml:"allow_http"`
}

// planWebhooks plans the creation and the changes of the declared shared webhooks.
func (p *applyPlan) planWebhooks(d applyManifest, existing []bucketapi.Webhook) {
	for _, name := range slices.Sorted(maps.Keys(d.Webhooks)) {
		want := d.Webhooks[name]
		_, urlErr := outbound.ParseURL(want.URL)
		if err := errors.Join(bucket.CheckWebhookName(name), urlErr); err != nil {
			p.addProblem("webhooks.%s: %v", name, err)
		}

		verb, effect := "change", ""
		i := slices.IndexFunc(existing, func(w bucketapi.Webhook) bool { return w.Name == name })
		switch {
		case i < 0:
			verb = "create"
		case existing[i].URL != want.URL:
			effect = ", with a new signing secret"
		case slices.Equal(existing[i].Buckets, want.Buckets):
			continue
		}

		if i < 0 || existing[i].URL != want.URL {
			p.checkTransport("webhooks."+name, want.URL, want.AllowHTTP)
		}
		in := bucketapi.SetWebhookRequest{URL: want.URL, Buckets: want.Buckets, AllowHTTP: want.AllowHTTP}
		buckets := cmp.Or(strings.Join(want.Buckets, ", "), "all buckets")
		p.addStep(func() error { return app.Call(p.a, admin.SetWebhook.For(name), in, nil) },
			"%s webhook %s: %s for %s%s", verb, name, want.URL, buckets, effect)
	}
}
