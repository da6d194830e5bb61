package world

import (
	"context"
	"errors"
	"strings"

	"granary/core/service/alert"
	"granary/core/service/nodeinfo"
)

// processInfoOf returns the function that describes the process of m to its admin API and its alerts.
func (w *World) processInfoOf(m *Machine) func(context.Context) nodeinfo.Process {
	return func(ctx context.Context) nodeinfo.Process {
		info := nodeinfo.Process{
			Version:       "sim",
			Name:          m.Name,
			Uptime:        m.Env.Now(),
			S3Listen:      m.Name,
			S3Region:      w.opts.Region,
			MetadataFsync: true,
			BlocksFsync:   true,
			DiskFaults:    w.LostDisks[m.Name],
		}
		if m.space != nil {
			m.space.describe(ctx, &info)
		}
		if m.watchesDisks && !m.Down() {
			m.Node.DescribeDiskFaults(&info, DataDir)
		}
		if w.EditProcessInfo != nil {
			w.EditProcessInfo(ctx, m, &info)
		}
		return info
	}
}

// alertSender implements alert.Sender for one machine, with World.ReceiveAlert.
type alertSender struct {
	w *World
	m *Machine
}

// Describe accepts every URL, unless World.AlertURLError is set.
func (s alertSender) Describe(string) (string, error) { return "sim", s.w.AlertURLError }

// SplitRecipients splits a URL at its commas.
func (alertSender) SplitRecipients(url string) []string { return strings.Split(url, ",") }

// Send passes a message to World.ReceiveAlert.
func (s alertSender) Send(ctx context.Context, url string, m alert.Message) error {
	if s.w.ReceiveAlert == nil {
		return errors.New("the world has no receiver of alerts")
	}
	return s.w.ReceiveAlert(ctx, s.m, url, m)
}
