package daemon

import (
	"granary/core/cluster/membership"
	"granary/prod/internal/config"
)

// listServices returns the services for which a configuration has listeners.
func listServices(c config.Config) membership.Services {
	set := membership.ServiceS3
	add := func(service membership.Services, address string) {
		if address != "" {
			set |= service
		}
	}
	add(membership.ServiceWebsites, c.Web.Listen)
	add(membership.ServiceMembers, c.Admin.MembersListen)
	add(membership.ServiceK2V, c.K2V.Listen)
	for _, l := range c.Mail.Listeners() {
		switch l.Protocol {
		case config.IMAP, config.IMAPS:
			add(membership.ServiceIMAP, *l.Addr)
		case config.LMTP:
			add(membership.ServiceLMTP, *l.Addr)
		case config.Submission, config.Submissions:
			add(membership.ServiceSubmission, *l.Addr)
		}
	}
	return set
}
