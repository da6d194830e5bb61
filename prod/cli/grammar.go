package cli

import (
	"granary/prod/config"
)

// grammar is the command line, as kong reads it.
type grammar struct {
	globals

	Server serverCmd `cmd:"" help:"Run a node, or with --dev a store to try things out."`
	Init   initCmd   `cmd:"" help:"Create a cluster with this machine as its first node."`
	Join   joinCmd   `cmd:"" help:"Add this machine to a cluster."`
	Env    envCmd    `cmd:"" help:"Print the environment of S3 clients for the --dev store here."`
	Status statusCmd `cmd:"" help:"Show the node and its cluster, with warnings."`
	Usage  usageCmd  `cmd:"" help:"Show how full nodes, sites, buckets and keys are."`
	Verify verifyCmd `cmd:"" help:"Read and compare the copies of objects."`
	Import importCmd `cmd:"" help:"Copy buckets of another store, or a folder, to this one."`
	Backup backupCmd `cmd:"" help:"Keep keys, buckets with their settings, and the layout in a file."`

	Console  consoleCmd  `cmd:"" help:"Print a link that signs in to the console, once."`
	Traffic  trafficCmd  `cmd:"" help:"Count the requests to this node in the last hour."`
	Refusals refusalsCmd `cmd:"" help:"List the latest requests that this node refused."`

	Bucket struct {
		List        bucketListCmd        `cmd:"" help:"List buckets."`
		Create      bucketCreateCmd      `cmd:"" help:"Create a bucket."`
		Delete      bucketDeleteCmd      `cmd:"" help:"Delete an empty bucket."`
		Info        bucketInfoCmd        `cmd:"" help:"Show a bucket and who may use it."`
		Allow       bucketAllowCmd       `cmd:"" help:"Let a key use a bucket."`
		Deny        bucketDenyCmd        `cmd:"" help:"Remove permissions of a key in a bucket."`
		Public      bucketPublicCmd      `cmd:"" help:"Let everybody read a bucket, or a folder of it."`
		Private     bucketPrivateCmd     `cmd:"" help:"Withdraw public access to a bucket or folder."`
		Policy      bucketPolicyCmd      `cmd:"" help:"Show or set a bucket's policy."`
		Consistency bucketConsistencyCmd `cmd:"" help:"Set the consistency of reads in a bucket."`
		Lifecycle   bucketLifecycleCmd   `cmd:"" help:"Show by which rules objects expire."`
		CORS        bucketCORSCmd        `cmd:"" name:"cors" help:"Show or set a bucket's CORS rules."`
		Quota       bucketQuotaCmd       `cmd:"" help:"Limit the size of a bucket, or its number of objects."`
		Notify      bucketNotifyCmd      `cmd:"" help:"Tell a webhook of changes in a bucket."`
		CopyTo      bucketCopyToCmd      `cmd:"" help:"Copy a bucket to another store, and show how it goes."`
		Source      bucketSourceCmd      `cmd:"" help:"Show or end reads from the source of an import."`
	} `cmd:"" help:"Buckets."`
	Key struct {
		List   keyListCmd   `cmd:"" help:"List access keys."`
		Create keyCreateCmd `cmd:"" help:"Create an access key and print its secret."`
		Import keyImportCmd `cmd:"" help:"Import an access key; its secret is read from standard input."`
		Rotate keyRotateCmd `cmd:"" help:"Replace the secret of an access key, with an overlap."`
		Delete keyDeleteCmd `cmd:"" help:"Revoke an access key and its permissions."`
		Info   keyInfoCmd   `cmd:"" help:"Show an access key and its buckets."`
		Quota  keyQuotaCmd  `cmd:"" help:"Limit the size of all buckets that an access key owns."`
	} `cmd:"" help:"Access keys."`
	Apply  applyCmd `cmd:"" help:"Make keys, buckets and permissions what a file says."`
	Access struct {
		Explain accessExplainCmd `cmd:"" help:"Say whether a request would be allowed, and by which rule."`
	} `cmd:"" help:"Permissions."`
	Object struct {
		History objectHistoryCmd `cmd:"" help:"List the versions of an object."`
		Restore objectRestoreCmd `cmd:"" help:"Bring objects back to what they were at a time."`
	} `cmd:"" help:"Versions of objects."`
	ObjectLock objectLockCmd `cmd:"" help:"Limits and safeguards of object lock."`

	K2V  k2vCmd  `cmd:"" name:"k2v" help:"Items of concurrent values under two keys."`
	Mail mailCmd `cmd:"" help:"Mail, and its users."`
	Site struct {
		Publish sitePublishCmd `cmd:"" help:"Publish a folder as a web site; upload changed files."`
	} `cmd:"" help:"Web sites."`
	Layout struct {
		Show    layoutShowCmd    `cmd:"" help:"Show the roles of the nodes, and staged changes."`
		Assign  layoutAssignCmd  `cmd:"" help:"Stage the role of a node."`
		Remove  layoutRemoveCmd  `cmd:"" help:"Stage the removal of a node's role."`
		Params  layoutParamsCmd  `cmd:"" help:"Stage parameters: replicas, zones, partitions, tolerance."`
		Plan    layoutPlanCmd    `cmd:"" help:"Show what the staged changes would do."`
		Apply   layoutApplyCmd   `cmd:"" help:"Apply the staged changes as a new layout version."`
		Revert  layoutRevertCmd  `cmd:"" help:"Discard the staged changes, or stage an earlier version."`
		History layoutHistoryCmd `cmd:"" help:"List the versions of the layout and what each changed."`
		Explain layoutExplainCmd `cmd:"" help:"Explain what limits the layout, or a node's share of it."`
		// Without a server if --roles is given.
		Simulate  layoutSimulateCmd  `cmd:"" help:"Compute a layout, for this cluster or for one in a file."`
		Buy       layoutBuyCmd       `cmd:"" help:"Find the cheapest capacity that reaches a target."`
		Rebalance layoutRebalanceCmd `cmd:"" help:"Spread the data more evenly, within a budget."`
	} `cmd:"" help:"Which nodes store what."`
	Node struct {
		List       nodeListCmd       `cmd:"" help:"List the members of the cluster."`
		Invite     inviteCmd         `cmd:"" help:"Issue a token with which one more machine can join."`
		Remove     nodeRemoveCmd     `cmd:"" help:"Remove a member for good."`
		StopCheck  nodeStopCheckCmd  `cmd:"" help:"Say whether a node, or a zone, may stop now."`
		Restart    nodeRestartCmd    `cmd:"" help:"Restart this node, or all in turn, when that is safe."`
		AcceptLoss nodeAcceptLossCmd `cmd:"" help:"Declare the data of a node lost for good."`
	} `cmd:"" help:"Members of the cluster."`
	Upgrade struct {
		Finish upgradeFinishCmd `cmd:"" help:"Turn on new features once all nodes are upgraded, for good."`
	} `cmd:"" help:"Upgrades of granary."`
	Block struct {
		Lost     blockLostCmd     `cmd:"" help:"List blocks that no reachable node has, and their objects."`
		MarkLost blockMarkLostCmd `cmd:"" help:"Mark blocks as lost that no node has any more."`
	} `cmd:"" help:"Lost blocks."`
	Scrub struct {
		Start  scrubStartCmd  `cmd:"" help:"Read every block and row of this node now; repair damage."`
		Status scrubStatusCmd `cmd:"" help:"Show what the scrub has found, by disk."`
	} `cmd:"" help:"Verification of the node's data."`
	Job struct {
		List   jobListCmd   `cmd:"" help:"Show the background jobs of the node: progress and speed."`
		Pause  jobPauseCmd  `cmd:"" help:"Pause a job until it is resumed or the node starts again."`
		Resume jobResumeCmd `cmd:"" help:"Resume a paused job."`
		Speed  jobSpeedCmd  `cmd:"" help:"Limit the bytes per second that a job moves."`
	} `cmd:"" help:"Background jobs of the node."`
	Reclaim reclaimCmd `cmd:"" help:"Free the space of replaced and deleted data."`
	Check   checkCmd   `cmd:"" help:"Look for damage in the data folder of a stopped node."`
	Restore restoreCmd `cmd:"" help:"Restore the metadata of a stopped node from a snapshot."`
	Token   struct {
		List   tokenListCmd   `cmd:"" help:"List the tokens."`
		Create tokenCreateCmd `cmd:"" help:"Create a token and print it."`
		Delete tokenDeleteCmd `cmd:"" help:"Revoke a token."`
	} `cmd:"" help:"Tokens for the admin API over TCP."`
	Config struct {
		Check   configCheckCmd   `cmd:"" help:"Check the configuration and report every fault."`
		Show    configShowCmd    `cmd:"" help:"Show every value and where it comes from."`
		Example configExampleCmd `cmd:"" help:"Print a configuration file with every key explained."`
		// Its output is a line of encryption.key_file.
		Key configKeyCmd `cmd:"" help:"Generate a key for encryption at rest."`
	} `cmd:"" help:"The configuration."`
	Version  versionCmd  `cmd:"" help:"Print the version."`
	Complete completeCmd `cmd:"" hidden:"" help:"List the words that may come next."`
}

// globals are the flags of every command.
type globals struct {
	Data   string `short:"d" placeholder:"DIR" help:"Data folder (./granary-data)."`
	Config string `short:"c" name:"config" placeholder:"FILE" help:"Configuration (DIR/granary.toml)."`
	JSON   bool   `name:"json" help:"Print JSON."`
	Admin  string `placeholder:"URL" help:"Admin API over TCP; its token is in GRANARY_ADMIN_TOKEN."`
}

// settings are the flags that set keys of the configuration.
type settings struct {
	Name        *string  `placeholder:"NAME" help:"Display name of the node."`
	Zone        *string  `placeholder:"ZONE" help:"Failure domain of this node: a site, a room, a provider."`
	Capacity    *string  `placeholder:"SIZE" help:"Bytes that it offers: 500G, 1.5T (size of the disk)."`
	Advertise   *string  `placeholder:"HOST[:PORT]" help:"Address that other nodes dial."`
	PeersListen *string  `placeholder:"ADDR" help:"Address for other nodes."`
	S3Listen    *string  `name:"s3-listen" placeholder:"ADDR" help:"Address for S3 clients (127.0.0.1:3900)."`
	PlainHTTP   bool     `name:"plain-http" help:"Serve clients beyond loopback without TLS, too."`
	AdminListen *string  `placeholder:"ADDR" help:"Address of the admin API over TCP (none)."`
	Region      *string  `placeholder:"REGION" help:"The region S3 clients sign for (us-east-1)."`
	LogLevel    *string  `placeholder:"LEVEL" help:"debug, info, warn or error (info)."`
	Set         []string `sep:"none" placeholder:"KEY=VALUE" help:"Set any key of the configuration."`
}

// flags returns the settings that were given.
func (s settings) flags() ([]config.Setting, error) {
	var list []config.Setting
	for _, f := range []struct {
		key, flag string
		value     *string
	}{
		{"node.name", "--name", s.Name}, {"node.zone", "--zone", s.Zone},
		{"node.capacity", "--capacity", s.Capacity},
		{"peers.advertise", "--advertise", s.Advertise}, {"peers.listen", "--peers-listen", s.PeersListen},
		{"s3.listen", "--s3-listen", s.S3Listen}, {"admin.listen", "--admin-listen", s.AdminListen},
		{"s3.region", "--region", s.Region}, {"log.level", "--log-level", s.LogLevel},
	} {
		if f.value != nil {
			list = append(list, config.Setting{Key: f.key, Value: *f.value, Flag: f.flag})
		}
	}
	if s.PlainHTTP {
		list = append(list, config.Setting{Key: "s3.plain_http", Value: "true", Flag: "--plain-http"})
	}
	sets, err := parseSets(s.Set)
	return append(list, sets...), err
}
