package bucketcmd

// Bucket holds the subcommands of granary bucket.
type Bucket struct {
	List        bucketListCmd        `cmd:"" help:"List buckets."`
	Create      bucketCreateCmd      `cmd:"" help:"Create a bucket."`
	Delete      bucketDeleteCmd      `cmd:"" help:"Delete a bucket."`
	Transfer    bucketTransferCmd    `cmd:"" help:"Give a bucket to another owner."`
	Alias       bucketAliasCmd       `cmd:"" help:"Give a bucket a further name."`
	Unalias     bucketUnaliasCmd     `cmd:"" help:"Remove a further name of a bucket."`
	Info        bucketInfoCmd        `cmd:"" help:"Show a bucket's settings, usage and permissions."`
	Allow       bucketAllowCmd       `cmd:"" help:"Grant an access key permissions on a bucket."`
	Deny        bucketDenyCmd        `cmd:"" help:"Revoke an access key's permissions on a bucket."`
	Public      bucketPublicCmd      `cmd:"" help:"Allow anonymous reads of a bucket or prefix."`
	Private     bucketPrivateCmd     `cmd:"" help:"Revoke public access to a bucket or prefix."`
	BlockPublic bucketBlockPublicCmd `cmd:"" help:"Show or set Block Public Access."`
	ACLs        bucketACLsCmd        `cmd:"" name:"acls" help:"Enable or disable public-read ACLs in a bucket."`
	Policy      bucketPolicyCmd      `cmd:"" help:"Show or set the bucket policy."`
	Consistency bucketConsistencyCmd `cmd:"" help:"Set a bucket's read consistency level."`
	Versioning  bucketVersioningCmd  `cmd:"" help:"Show, enable or suspend versioning."`
	Lock        bucketLockCmd        `cmd:"" help:"Show or enable object lock, and set the default retention."`
	Lifecycle   bucketLifecycleCmd   `cmd:"" help:"Show or change the rules that expire or transition objects."`
	Website     bucketWebsiteCmd     `cmd:"" help:"Show, enable or disable static website hosting."`
	Tags        bucketTagsCmd        `cmd:"" help:"Show, set or remove a bucket's tags."`
	Encryption  bucketEncryptionCmd  `cmd:"" help:"Show or set whether SSE-C uploads are accepted."`
	CORS        bucketCORSCmd        `cmd:"" name:"cors" help:"Show or set a bucket's CORS rules."`
	Quota       bucketQuotaCmd       `cmd:"" help:"Show or set a bucket's size and object quota."`
	Notify      bucketNotifyCmd      `cmd:"" help:"Show or configure event notifications."`
	Replicate   bucketReplicateCmd   `cmd:"" help:"Show or set up replication to another S3 store."`
	ReadThrough bucketReadThroughCmd `cmd:"" help:"Show or disable read-through to an import source."`
	EndImport   bucketEndImportCmd   `cmd:"" help:"End an abandoned import, so that clients may delete objects."`

	StorageClass bucketClassCmd        `cmd:"" help:"Show or set the storage class of new objects."`
	OfflineReads bucketOfflineReadsCmd `cmd:"" help:"Show or set whether a node that is cut off serves reads."`

	DeleteOldVersions bucketOldVersionsCmd `cmd:"" help:"Permanently delete a bucket's old versions now."`
}

// Webhook holds the subcommands of granary webhook.
type Webhook struct {
	List   webhookListCmd   `cmd:"" help:"List the shared webhooks and their ARNs."`
	Set    webhookSetCmd    `cmd:"" help:"Create or change a shared webhook, and print its ARN and secret."`
	Delete webhookDeleteCmd `cmd:"" help:"Delete a shared webhook."`
}
