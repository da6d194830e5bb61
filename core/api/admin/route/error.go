package route

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"granary/core/api/redact"
	"granary/core/cluster/membership"
	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/layout/plan"
	"granary/core/lib/hlc"
	"granary/core/lib/oidc"
	"granary/core/lib/passkey"
	"granary/core/lib/password"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/service/alert"
	"granary/core/service/backuplog"
	"granary/core/service/merge"
	"granary/core/service/pause"
	"granary/core/service/restart"
	"granary/core/service/verify"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// errorKinds maps errors from lower layers to an HTTP status, an error code and a hint. The first match wins.
var errorKinds = []struct {
	kind   error
	status int
	code   string
	hint   string
}{
	{bucket.ErrRecreated, http.StatusServiceUnavailable, "unavailable", "try again"},
	{bucket.ErrNoSuchBucket, http.StatusNotFound, "no_such_bucket", "see granary bucket list"},
	{bucket.ErrNoSuchAlias, http.StatusNotFound, "no_such_alias",
		"see granary bucket info; a bucket keeps its own name"},
	{bucket.ErrBucketExists, http.StatusConflict, "bucket_exists", "choose another name"},
	{bucket.ErrBucketOwned, http.StatusConflict, "bucket_exists", ""},
	{bucket.ErrBucketNotEmpty, http.StatusConflict, "bucket_not_empty",
		"to delete its present contents too, run granary bucket delete BUCKET --with-contents"},
	{bucket.ErrNotTransferable, http.StatusConflict, "not_transferable", ""},
	{bucket.ErrInvalidName, http.StatusBadRequest, "invalid_bucket_name", ""},
	{policy.ErrMalformed, http.StatusBadRequest, "malformed_policy", ""},
	{bucket.ErrPublicBlocked, http.StatusForbidden, "public_blocked",
		"remove the public access block first: granary bucket block-public NAME --disable"},
	{bucket.ErrVersioningRequired, http.StatusConflict, "versioning_required", ""},
	{bucket.ErrTrashNeedsVersioning, http.StatusConflict, "versioning_required",
		"disable the trash first: granary place trash disable NAME"},
	{lifecycle.ErrInvalid, http.StatusBadRequest, "invalid_lifecycle_rule", ""},
	{tagging.ErrInvalid, http.StatusBadRequest, "invalid_tag", ""},
	{identity.ErrNoSuchIdentity, http.StatusNotFound, "no_such_identity",
		"see granary user list, group list or role list"},
	{identity.ErrNoSuchKey, http.StatusNotFound, "no_such_key", "see granary key list"},
	{identity.ErrIdentityExists, http.StatusConflict, "identity_exists", ""},
	{identity.ErrDeletedName, http.StatusConflict, CodeConfirmationRequired, "choose another name, or bring it " +
		"back with the flag --reuse-name of `granary key import`, `user create`, `group create` or `role create`"},
	{identity.ErrTooMany, http.StatusConflict, "limit_reached", ""},
	{identity.ErrSessionPolicyTooLarge, http.StatusBadRequest, "session_policy_too_large", ""},
	{identity.ErrKeyExpired, http.StatusConflict, "key_expired", "create a new key with granary key create"},
	{identity.ErrKeyExists, http.StatusConflict, "key_exists", "delete it first: granary key delete"},
	{identity.ErrNoSuchToken, http.StatusNotFound, "no_such_token", "see granary token list"},
	{identity.ErrTokenExists, http.StatusConflict, "token_exists",
		"choose another name, or delete it first: granary token delete"},
	{identity.ErrInvalidToken, http.StatusBadRequest, "invalid_token", ""},
	{identity.ErrDenied, http.StatusForbidden, "access_denied", ""},
	{identity.ErrNoSuchProvider, http.StatusNotFound, "no_such_provider", "see granary provider list"},
	{identity.ErrInvalidProvider, http.StatusBadRequest, "invalid_provider", ""},
	{identity.ErrInvalidInvitation, http.StatusForbidden, "invalid_invitation", "ask for a new invitation"},
	{identity.ErrInvitationUsed, http.StatusConflict, "invitation_used",
		"sign in with the password that you chose; if you chose none, ask for a new invitation"},
	{identity.ErrHasProvider, http.StatusConflict, "has_provider",
		"to replace that with a password, use granary user invite --replace-openid"},
	{password.ErrWrong, http.StatusForbidden, "wrong_password", ""},
	{password.ErrInvalid, http.StatusBadRequest, "invalid_password", ""},
	{password.ErrBusy, http.StatusTooManyRequests, "slow_down", "try again in a moment"},
	{identity.ErrNoSuchPasskey, http.StatusNotFound, "no_such_passkey", ""},
	{passkey.ErrInvalid, http.StatusForbidden, "invalid_passkey", ""},
	{passkey.ErrChallenge, http.StatusForbidden, "invalid_challenge", "try again"},
	{passkey.ErrTooFrequent, http.StatusTooManyRequests, "slow_down", "try again in five minutes"},
	{oidc.ErrProvider, http.StatusBadGateway, "provider_unusable", ""},
	{oidc.ErrSignIn, http.StatusForbidden, "sign_in_failed", "sign in again"},
	{oidc.ErrInvalidToken, http.StatusForbidden, "sign_in_failed", ""},
	{oidc.ErrExpiredToken, http.StatusForbidden, "sign_in_failed", "check the clocks of this node and the provider"},
	{membership.ErrNoCluster, http.StatusConflict, "no_cluster",
		"create a cluster with granary init, or join one with granary join"},
	{membership.ErrInCluster, http.StatusConflict, "already_in_cluster",
		"to enter another cluster, use an empty data directory, or see granary help node reset"},
	{membership.ErrRestoring, http.StatusConflict, "restore_in_progress", "see granary status"},
	{membership.ErrNotRestoring, http.StatusConflict, "not_restoring", "see granary status"},
	{backuplog.ErrNoSuchDestination, http.StatusNotFound, "no_such_backup_destination", "see granary status"},
	{restart.ErrWouldNotStart, http.StatusConflict, "would_not_start",
		"the node is still running: correct its configuration or installation, and try again"},
	{merge.ErrNotNeeded, http.StatusConflict, "merge_not_needed", "see granary status"},
	{merge.ErrBlocked, http.StatusConflict, "merge_blocked", ""},
	{pause.ErrNotPaused, http.StatusConflict, "merge_not_needed", "see granary status"},
	{pause.ErrDeadlocked, http.StatusConflict, "merge_unfinished", ""},
	{merge.ErrLayoutConflict, http.StatusConflict, "layout_conflict", "the nodes have continued separately since " +
		"the rollback: stop those of one side, and declare them lost with granary node accept-loss"},
	{merge.ErrSnapshot, http.StatusConflict, "snapshot_failed",
		"correct the cause, or copy the data directories and repeat with --skip-snapshot"},
	{membership.ErrMixedVersions, http.StatusConflict, "mixed_versions", "see granary status"},
	{membership.ErrOldVersion, http.StatusConflict, "old_version", ""},
	{membership.ErrUpgradeSkipped, http.StatusConflict, "upgrade_skipped", ""},
	{membership.ErrUpgradeUnfinished, http.StatusConflict, "upgrade_unfinished",
		"upgrade all nodes, then run granary upgrade finish"},
	{membership.ErrFounder, http.StatusConflict, "node_is_founder", ""},
	{membership.ErrReachable, http.StatusConflict, "node_reachable", ""},
	{membership.ErrTooOld, http.StatusConflict, "node_reachable", ""},
	{membership.ErrRefused, http.StatusConflict, "node_reachable",
		"run granary node list on that node. If this one is no longer a member, stop it. If that node has lost its " +
			"data instead, stop it there, and repeat this command"},
	{membership.ErrLost, http.StatusConflict, "node_lost", ""},
	{membership.ErrMigrating, http.StatusConflict, "migration_in_progress",
		"wait until granary status shows that the layout migration has finished"},
	{membership.ErrRemoved, http.StatusConflict, "node_removed", "restart the node with an empty data directory"},
	{membership.ErrKeyInUse, http.StatusConflict, "node_key_in_use", "if this machine is a clone, restart it with " +
		"an empty data directory, which gives it its own key; if it replaces the other machine, stop that one first"},
	{membership.ErrBadMember, http.StatusBadRequest, "invalid_member", ""},
	{membership.ErrManyTokens, http.StatusTooManyRequests, "too_many_join_tokens",
		"wait for existing join tokens to expire"},
	{verify.ErrRunning, http.StatusConflict, "verification_running",
		"show it with granary verify --last, or cancel it with granary verify --cancel"},
	{cors.ErrInvalid, http.StatusBadRequest, "invalid_cors_rules", ""},
	{bucket.ErrInvalidStorageClass, http.StatusBadRequest, "invalid_storage_class", ""},
	{bucket.ErrInvalidOfflineReads, http.StatusBadRequest, "invalid_offline_reads", ""},
	{table.ErrBadConsistency, http.StatusBadRequest, "invalid_consistency", ""},
	{identity.ErrInvalidKey, http.StatusBadRequest, "invalid_key", ""},
	{identity.ErrRotating, http.StatusConflict, "key_rotating",
		"granary key info --show-secret shows the new secret; rotating with --overlap 0s revokes both secrets " +
			"immediately"},
	{bucket.ErrInvalidMaxRetention, http.StatusBadRequest, "invalid_max_retention", ""},
	{bucket.ErrRetentionTooLong, http.StatusConflict, "retention_too_long",
		"shorten the default retention of the bucket, or choose a higher maximum"},
	{bucket.ErrInvalidPlace, http.StatusBadRequest, "invalid_place", ""},
	{bucket.ErrInvalidQuota, http.StatusBadRequest, "invalid_quota", ""},
	{bucket.ErrInvalidNotification, http.StatusBadRequest, "invalid_notification", ""},
	{bucket.ErrNoSuchWebhook, http.StatusNotFound, "no_such_webhook",
		"see granary webhook list and granary bucket notify BUCKET"},
	{alert.ErrInvalidDestination, http.StatusBadRequest, "invalid_alert_destination", "see granary alert add --help"},
	{alert.ErrNoSuchDestination, http.StatusNotFound, "no_such_alert_destination", "see granary alert list"},
	{alert.ErrNotDelivered, http.StatusBadGateway, "alert_not_delivered", ""},
	{bucket.ErrInvalidReplication, http.StatusBadRequest, "invalid_replication", ""},
	{membership.ErrNotMember, http.StatusNotFound, "no_such_node", "see granary status"},
	{membership.ErrNoMajority, http.StatusServiceUnavailable, "no_majority",
		"bring more nodes back online: see granary status"},
	{membership.ErrManyRemovals, http.StatusTooManyRequests, "too_many_removals", ""},
	{membership.ErrNoVoter, http.StatusConflict, "no_voter", ""},
	{membership.ErrSkew, http.StatusConflict, "clock_skew", ""},
	{membership.ErrHasData, http.StatusConflict, "node_has_data",
		"take it out of the layout first with granary layout remove; if it was stolen, use granary node remove " +
			"--now"},
	{membership.ErrChanged, http.StatusConflict, "layout_changed",
		"another request staged or applied a change: review granary layout plan again"},
	{migration.ErrNoVersion, http.StatusNotFound, "no_such_version", "see granary layout history"},
	{membership.ErrUnsuitable, http.StatusBadRequest, "unsuitable_layout", ""},
	{layout.ErrParams, http.StatusBadRequest, "unsuitable_layout", ""},
	{membership.ErrBadToken, http.StatusBadRequest, "invalid_join_token",
		"copy the entire token, or run granary node invite on a cluster member to get a new one"},
	{membership.ErrTokenRefused, http.StatusForbidden, "join_token_refused",
		"run granary node invite on a cluster member to get a new token"},
	{membership.ErrInviterUnreachable, http.StatusBadGateway, "peer_unreachable",
		"the token was not used; the inviting node must be running and have an open port at that address (see " +
			"peers.advertise); if only this machine has an open port, run granary node invite --at ADDRESS on a " +
			"member, with this machine's address, and join with that token; otherwise connect them with a VPN"},
	{membership.ErrInviterAbsent, http.StatusBadGateway, "peer_unreachable",
		"check that the inviting node is running and that this machine's port is open at that address, and repeat " +
			"the join; if the token was used or is an hour old, get a new one with granary node invite --at ADDRESS"},
	{replica.ErrLost, http.StatusInternalServerError, "data_lost", "see granary lost list"},
	// A quorum error also matches the errors of its replicas, which must not hide an unknown outcome.
	{quorum.ErrUnknown, http.StatusServiceUnavailable, "outcome_unknown",
		"check whether the change took effect; it is safe to retry"},
	{hlc.ErrDate, http.StatusServiceUnavailable, "date_unconfirmed", ""},
	{membership.ErrOtherDate, http.StatusConflict, "date_mismatch", "give today's date in UTC, or correct the clocks"},
	{membership.ErrNotReady, http.StatusServiceUnavailable, "not_ready", "see granary status"},
	{membership.ErrNoLayout, http.StatusServiceUnavailable, "not_ready", "see granary status"},
	{replica.ErrReadFailed, http.StatusServiceUnavailable, "disk_read_error", "see granary status"},
	{block.ErrReadFailed, http.StatusServiceUnavailable, "disk_read_error", "see granary status"},
	{quorum.ErrUnavailable, http.StatusServiceUnavailable, "unavailable",
		"see granary status for offline nodes"},
	// The errors of a single peer come after those of a quorum, which wrap them.
	{rpc.ErrIdentity, http.StatusForbidden, "refused_by_peer",
		"a join token is valid for one use within an hour: run granary node invite on a cluster member to get a " +
			"new one"},
	{rpc.ErrUnreachable, http.StatusBadGateway, "peer_unreachable",
		"the other node must listen for peers at an address that this node can reach: see peers.advertise"},
	{context.DeadlineExceeded, http.StatusGatewayTimeout, "timeout",
		"see granary status for offline nodes"},
	{context.Canceled, http.StatusServiceUnavailable, "stopping", ""},
}

// ToError converts any error to an API error for an operator, using errorKinds. Unknown errors become status 500.
func ToError(err error) *Error {
	return convertError(err, func(err, _ error, _ int) string { return err.Error() })
}

// ToPublicError is like ToError for a client who is no operator. It logs an error whose text it withholds.
func ToPublicError(env rt.Env, err error) *Error {
	e := convertError(err, redact.Text)
	if e.Message != ToError(err).Message {
		e.Message += redact.Log(env, "admin request failed", "code", e.Code, "err", err)
	}
	return e
}

var errInternal = errors.New("internal error")

// convertError gets the message from describe, whose parameters are those of redact.Text.
func convertError(err error, describe func(err, kind error, status int) string) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	if _, ok := errors.AsType[*password.LimitError](err); ok {
		return SlowDown(err.Error(), "")
	}
	for _, k := range errorKinds {
		if errors.Is(err, k.kind) {
			return &Error{Status: k.status, Code: k.code, Message: describe(err, k.kind, k.status), Hint: k.hint}
		}
	}
	return &Error{
		Status:  http.StatusInternalServerError,
		Code:    "internal",
		Message: describe(err, errInternal, http.StatusInternalServerError),
		Hint:    "see the node's log for details",
	}
}

// BadRequest returns an error with the status 400 and the code bad_request.
func BadRequest(format string, args ...any) *Error {
	return &Error{Status: http.StatusBadRequest, Code: "bad_request", Message: fmt.Sprintf(format, args...)}
}

// ErrDevStore returns the error for cluster operations on a development store.
func ErrDevStore() *Error {
	return &Error{
		Status:  http.StatusConflict,
		Code:    "dev_store",
		Message: "this is a --dev store: a single node with one replica, which other nodes cannot reach",
		Hint: "stop it, then run granary init --zone ZONE --advertise HOST to make it the first node of a " +
			"cluster and keep its data",
	}
}

// ErrMissingComponent returns the error for a request that needs a component that the node lacks. predicate
// completes the sentence "this node".
func ErrMissingComponent(predicate string) *Error {
	return &Error{Status: http.StatusNotFound, Code: "not_supported", Message: "this node " + predicate}
}

// ErrNoConsole returns the error for a request that needs the console of a node that serves none.
func ErrNoConsole() *Error {
	return &Error{
		Status:  http.StatusConflict,
		Code:    "no_console",
		Message: "the console is not enabled on this node",
		Hint:    `write listen = "auto" under [admin] in its granary.toml, and restart it`,
	}
}

// CodeConfirmationRequired is the error code of an irreversible request that was not confirmed.
const CodeConfirmationRequired = "confirmation_required"

// CodeSettingChanged is the error code of a request that was based on an outdated value of a setting.
const CodeSettingChanged = "setting_changed"

// Error is the response body of a failed request.
type Error struct {
	Status  int    `json:"-"`
	Code    string `json:"code"`           // stable identifier for programs, such as no_such_bucket
	Message string `json:"message"`        // description for people
	Hint    string `json:"hint,omitempty"` // remedy, if one is known
	// Notices holds the planner's reasons for rejecting a layout.
	Notices []plan.Notice `json:"notices,omitempty"`
}

// Error returns the message, followed by the hint on a new line.
func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + "\n" + e.Hint
}
