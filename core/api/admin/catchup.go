package admin

import "granary/core/api/admin/route"

// The router catches up with a quorum before every operation other than a GET, and fails the request if it cannot.
// These are the only exceptions. An operation that needs a quorum anyway does not belong here, unless it is frequent.
func init() {
	// A stale backup would restore revoked access. Lists stay local, because a recovery needs them without a quorum.
	route.RequireCatchUp(CreateBackup)
	// A stale plan could omit a replication that passes the deletions on.
	route.RequireCatchUp(PlanPurge)

	// Whoever deletes an alias may mean to remove only that name.
	route.RequireOwnName(DeleteBucket, PlanPurge, PurgeBucket)

	// Commands that form or recover a cluster, and the operator's way into the console of a node that is cut off.
	route.ExemptFromCatchUp(InitCluster, JoinCluster, ConnectNode, AcceptNodeLoss, MergeReplicas,
		ConfirmMerge, ConfirmDate, MarkBlocksLost, DiscardLostRows, CreateSignInLink, SignIn)

	// A recovery needs join tokens too, but a credential that was just revoked must not obtain one.
	route.ExemptOperatorFromCatchUp(InviteNode)

	// Revocations that take effect at this node without a quorum.
	route.ExemptFromCatchUp(RemoveNode, RemoveNodeNow, SignOut, SignOutAll, EndMySession)

	// Operations that change no permission and no stored credential.
	route.ExemptFromCatchUp(
		// Nodes and layouts.
		FinishUpgrade, RestartNode, CheckRestart, RequestStopPermit,
		StageRole, StageRoleRemoval, StageParams, StageRevert, ApplyLayout, RebalanceLayout, ScheduleRemoval,
		ScheduleRole,
		// Maintenance.
		StartVerification, CancelVerification, StartScrub, ExpediteGC, CreateSnapshot, PauseJob, ResumeJob, ThrottleJob,
		TestAlertDestination,
		// Queries with a body.
		SimulateLayout, PlanCapacity, PreviewLifecycleRule, ExplainAccess, CheckInvitation,
		// The use of an existing credential.
		StartLogin, LoginWithPassword, StartPasskeyLogin, FinishPasskeyLogin,
		// Objects and items.
		RestoreVersion, RepairVersion, RestoreItems,
		ProxyMailS3, ProxyMailK2V, RestoreFromTrash, EmptyTrash, RestoreFromMyTrash, EmptyMyTrash)
}
