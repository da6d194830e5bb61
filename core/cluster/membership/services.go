package membership

import "granary/core/cluster/feature"

// FeatureServices enables MemberInfo.Services.
const FeatureServices feature.Feature = 8

// Services is a set of the services that a node offers to clients.
type Services uint16

// The elements of Services. Their values are stored, and must not change.
const (
	ServiceS3 Services = 1 << iota // offered by every node
	ServiceWebsites
	ServiceK2V
	ServiceIMAP
	ServiceLMTP
	ServiceSubmission
	// ServiceBackups is not announced, because backups are made by a command. The diagnosis infers it from their runs.
	ServiceBackups
	ServiceMembers // the console for people, without the administration
)
