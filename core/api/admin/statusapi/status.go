package statusapi

import (
	"granary/core/api/admin/route"
	"granary/core/service/diagnosis"
)

// GetStatus serves GET /v1/status.
func (h *Handler) GetStatus(r route.Request, q StatusQuery) (Status, error) {
	f := h.ProcessInfo(r.Ctx)
	report, err := h.Diagnosis.Diagnose(r.Ctx, f, diagnosis.Query{Brief: q.Brief, Probe: q.Probe, Ready: h.Ready})
	if err != nil {
		return Status{}, err
	}

	scheme := "http"
	if f.S3TLS {
		scheme = "https"
	}
	s := Status{
		Version: f.Version,
		Dev:     f.Dev,
		Report:  report,
		Console: h.Console,
		Mail:    f.Mail.Listen,
		Node: LocalNode{
			ID:            h.Env.Self().String(),
			Name:          f.Name,
			UptimeSeconds: f.Uptime.Seconds(),
			PeersListen:   f.PeersListen,
			PeersAddress:  f.PeersAdvertise,

			PeersAddressIsDefault: f.LacksPeersAddress,
		},
		Web: f.Web,
		S3:  S3Endpoint{Endpoint: scheme + "://" + f.S3Listen, Region: f.S3Region, Domains: f.S3Domains},
		Storage: DiskUsage{
			MetadataBytes:         f.MetadataBytes,
			SnapshotBytes:         f.SnapshotBytes,
			GarbageBytes:          report.GarbageBytes,
			DiskTotal:             f.DiskTotal,
			DiskFree:              f.DiskFree,
			Error:                 f.DiskError,
			Disks:                 f.Disks,
			Encrypted:             f.Encrypted,
			Cipher:                f.Cipher,
			MetadataExceedsMemory: f.MetadataExceedsMemory,
		},
	}
	if f.K2VListen != "" {
		s.K2V = scheme + "://" + f.K2VListen
	}
	if s.Ready && !q.Brief { // this queries the replicas of every bucket
		s.Stored = h.totalUsage(r.Ctx, f.MetadataExceedsMemory)
	}
	return s, nil
}

// GetIntegrity serves GET /v1/verify.
func (h *Handler) GetIntegrity(r route.Request, _ route.NoBody) (diagnosis.Integrity, error) {
	s, err := h.Health.Survey(r.Ctx)
	if err != nil {
		return diagnosis.Integrity{}, err
	}
	return *h.Diagnosis.DescribeIntegrity(s), nil
}
