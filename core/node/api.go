package node

import (
	"net/http"

	"granary/core/api/intake"
	k2vapi "granary/core/api/k2v"
	"granary/core/api/s3"
	"granary/core/api/share"
	"granary/core/api/sts"
	"granary/core/api/tracing"
	"granary/core/api/web"
	"granary/core/s3/cors"
	"granary/core/store/table"
)

// createAPIHandlers creates the HTTP endpoints for clients: S3, share links, websites and K2V.
func (n *Node) createAPIHandlers(c Config) {
	env := n.Env()
	n.tracer = tracing.New(tracing.Config{
		Env:           c.Env,
		Cluster:       n.cluster,
		Endpoint:      n.endpoint,
		Name:          c.Name,
		Instruments:   c.Instruments,
		SlowThreshold: c.SlowRequest,
	})
	documents := intake.NewMemoryBudget(c.Env)
	defaultCORS := cors.AllowOrigins(c.CORSOrigins)
	if c.CheckReady == nil {
		c.CheckReady = n.CheckServing
	}

	n.s3Config = s3.Config{
		Env:          env,
		Objects:      s3.AdaptObjectStore(n.objects),
		Buckets:      n.buckets,
		Keys:         n.identities,
		Changes:      n.changes,
		Region:       c.Region,
		SigV2:        c.SigV2,
		Domain:       c.Domains,
		WebsiteURL:   c.WebsiteURL,
		Ready:        n.ReadyForClients,
		Documents:    documents,
		Encrypted:    n.cluster.Encrypted,
		Features:     n.cluster.RequireFeature,
		Rates:        c.Rates,
		BucketsMax:   c.BucketsMax,
		Quotas:       n.quotas,
		Audit:        c.Audit,
		Outbound:     c.Outbound,
		LifecycleDay: c.LifecycleDay,
		Offline:      n.buckets,
		Tracer:       n.tracer,
		OnClientTime: n.clock.ObserveClient,
		AnyRegion:    c.AnyRegion,
		Cores:        c.Cores,
		DefaultCORS:  defaultCORS,
		CheckServing: c.CheckReady,
		WebIdentity:  &sts.WebIdentity{Roles: n.identities, OIDC: n.oidc},

		AdmitGuestBytes: n.health.AdmitGuestBytes,
	}
	s3Handler := s3.New(n.s3Config)

	links := share.New(share.Config{
		Env:       env,
		Buckets:   n.buckets,
		Keys:      n.identities,
		Region:    c.Region,
		Domains:   c.Domains,
		Ready:     n.ReadyForClients,
		Rates:     c.Rates,
		Audit:     c.Audit,
		Passwords: n.passwords,
	})
	n.s3 = s3Router{s3: s3Handler, links: links}

	n.web = web.New(web.Config{
		Env:           c.Env,
		Buckets:       n.buckets,
		S3:            s3Handler,
		CheckRestored: n.cluster.CheckRestored,
		Objects:       func(o table.ReadOptions) web.Objects { return n.objects.WithOptions(o).Lister() },
		DefaultCORS:   defaultCORS,
		Domains:       c.WebsiteDomains,
		Reserved:      c.ReservedHosts,
		Rates:         c.Rates,
		Audit:         c.Audit,
	})

	n.k2vConfig = k2vapi.Config{
		Env:          env,
		Items:        n.items,
		Buckets:      n.buckets,
		Keys:         n.identities,
		Region:       c.Region,
		Ready:        n.ReadyForClients,
		Documents:    documents,
		Rates:        c.Rates,
		Audit:        c.Audit,
		Quotas:       n.quotas,
		Tracer:       n.tracer,
		AnyRegion:    c.AnyRegion,
		DefaultCORS:  defaultCORS,
		NewRequestID: s3Handler.NewRequestID,
		OnClientTime: n.clock.ObserveClient,
		ReserveKey:   mailReservation.Owner,
		FeatureLevel: func() int { return int(n.cluster.FeatureLevel()) },
	}
	n.k2v = k2vapi.New(n.k2vConfig)
}

// s3Router divides the requests to the S3 address between S3 and the page of share links. The two share an address
// so that the page can send its signed requests without CORS.
type s3Router struct {
	s3    *s3.Handler
	links *share.Handler
}

// ServeHTTP implements http.Handler.
func (router s3Router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if router.links.Matches(r) {
		router.links.ServeHTTP(w, r)
		return
	}
	router.s3.ServeHTTP(w, r)
}
