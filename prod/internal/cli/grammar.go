package cli

import (
	"granary/prod/internal/cli/internal/accesscmd"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/cli/internal/applycmd"
	"granary/prod/internal/cli/internal/backupcmd"
	"granary/prod/internal/cli/internal/bucketcmd"
	"granary/prod/internal/cli/internal/clustercmd"
	"granary/prod/internal/cli/internal/datacmd"
	"granary/prod/internal/cli/internal/diskcmd"
	"granary/prod/internal/cli/internal/layoutcmd"
	"granary/prod/internal/cli/internal/mailcmd"
	"granary/prod/internal/cli/internal/monitorcmd"
	"granary/prod/internal/cli/internal/peoplecmd"
	"granary/prod/internal/cli/internal/repaircmd"
	"granary/prod/internal/cli/internal/servercmd"
	"granary/prod/internal/cli/internal/statuscmd"
)

// commandGrammar defines the commands and flags for kong. A topic tag starts a new section of granary help --all.
// The first page of the help is defined by firstPage.
type commandGrammar struct {
	app.GlobalFlags

	Server  servercmd.Server  `cmd:"" topic:"Getting started" help:"Run a node, or a development store with --dev."`
	Env     accesscmd.Env     `cmd:"" help:"Print the environment variables for an S3 client."`
	Init    servercmd.Init    `cmd:"" help:"Create a cluster with this machine as its first node."`
	Join    servercmd.Join    `cmd:"" help:"Add this machine to an existing cluster."`
	Console accesscmd.Console `cmd:"" help:"Print a one-time sign-in link for the web console."`
	Backup  backupcmd.Backup  `cmd:"" help:"Back up the whole cluster, and restore files."`
	Restore restoreCmd        `cmd:"" help:"Explain how to get back a deleted or overwritten file."`

	Bucket bucketcmd.Bucket `cmd:"" topic:"Buckets and data" help:"Manage buckets, their permissions and settings."`

	Object     datacmd.Object       `cmd:"" help:"List, restore and undelete object versions."`
	ObjectLock bucketcmd.ObjectLock `cmd:"" help:"Manage object lock limits and delayed admin requests."`
	Website    datacmd.Website      `cmd:"" help:"Host static websites."`
	Webhook    bucketcmd.Webhook    `cmd:"" help:"Manage the webhooks that S3 clients can send events to."`
	Import     datacmd.Import       `cmd:"" help:"Import buckets from another S3 store or a directory."`
	K2V        datacmd.K2V          `cmd:"" name:"k2v" help:"Read and write items in the K2V key-value store."`
	Mail       mailcmd.Mail         `cmd:"" help:"Manage mail users and their mailboxes."`

	Key      accesscmd.Key      `cmd:"" topic:"Access control" help:"Manage S3 access keys."`
	User     peoplecmd.User     `cmd:"" help:"Manage users."`
	Group    peoplecmd.Group    `cmd:"" help:"Manage groups of users, roles and access keys."`
	Place    peoplecmd.Place    `cmd:"" help:"Give a user or group a bucket with a quota."`
	Role     peoplecmd.Role     `cmd:"" help:"Manage roles, which CI jobs and pods assume."`
	Policy   peoplecmd.Policy   `cmd:"" help:"Manage the policies of users, groups, roles and keys."`
	Trust    peoplecmd.Trust    `cmd:"" help:"Choose who signs in, joins a group or assumes a role."`
	Provider peoplecmd.Provider `cmd:"" help:"Manage the OpenID providers for sign-in and roles."`
	Share    peoplecmd.Share    `cmd:"" help:"Share a file or a folder by link."`
	Token    accesscmd.Token    `cmd:"" help:"Manage admin API tokens."`
	Access   accesscmd.Access   `cmd:"" help:"Explain why a request is allowed or denied."`
	Apply    applycmd.Apply     `cmd:"" help:"Apply keys, buckets and settings from a TOML file."`

	Node    clustercmd.Node    `cmd:"" topic:"Cluster" help:"Invite, list, restart and remove nodes."`
	Layout  layoutcmd.Layout   `cmd:"" help:"Plan and change the placement of data on nodes."`
	Upgrade clustercmd.Upgrade `cmd:"" help:"Finish a rolling upgrade."`
	Clock   clustercmd.Clock   `cmd:"" help:"Confirm the date after a clock jump or a long downtime."`
	Config  servercmd.Config   `cmd:"" help:"Check and show the configuration."`

	Status statuscmd.Status `cmd:"" topic:"Monitoring" help:"Show the health of this node and its cluster."`

	Alert   monitorcmd.Alert   `cmd:"" help:"Send a message when a warning appears or clears."`
	Usage   statuscmd.Usage    `cmd:"" help:"Show space usage by zone, node, bucket and key."`
	Traffic monitorcmd.Traffic `cmd:"" help:"Show this node's requests per minute for the last hour."`
	Trace   monitorcmd.Trace   `cmd:"" help:"Show the cluster's requests live, and where they spend their time."`

	DeniedRequests monitorcmd.DeniedRequests `cmd:"" help:"List the latest requests that this node denied."`
	Job            monitorcmd.Job            `cmd:"" help:"List, pause and throttle background jobs."`

	Verify repaircmd.Verify `cmd:"" topic:"Integrity" help:"Read objects, and compare their replicas on all nodes."`

	Scrub repaircmd.Scrub `cmd:"" help:"Reread one running node's disks, and repair corrupt data."`
	Check repaircmd.Check `cmd:"" help:"Inspect one stopped node's files, without changing them."`

	Disk     diskcmd.Disk       `cmd:"" topic:"Recovery" help:"List, add and replace the disks of this node."`
	Lost     repaircmd.Lost     `cmd:"" help:"List data that is lost for good, and clean up after it."`
	GC       repaircmd.GC       `cmd:"" help:"Free the space of overwritten and deleted data early."`
	Snapshot repaircmd.Snapshot `cmd:"" help:"Take, list and restore snapshots of a node's metadata."`
	Salvage  repaircmd.Salvage  `cmd:"" help:"Write the objects on stopped nodes' disks as ordinary files."`

	Help     helpCmd          `cmd:"" topic:"Other" help:"Show help for a command, or list all commands with --all."`
	Version  versionCmd       `cmd:"" help:"Print the version (also: granary --version)."`
	OpenAPI  openAPICmd       `cmd:"" name:"openapi" help:"Print the OpenAPI document of the admin API."`
	Complete shellCompleteCmd `cmd:"" hidden:"" help:"List shell completions."`
}
