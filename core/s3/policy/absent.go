package policy

import "strings"

// absentActions lists, in lower case, the actions of AWS and MinIO for operations that granary does not have. They
// match no request. Knowing them tells a policy that was written for another store from one with a typing error.
// The list also keeps the names in laterActions.
//
// Source: the AWS service authorization reference for S3 and STS, and MinIO's list of policy actions.
var absentActions = strings.Fields(strings.ToLower(`
	s3:AllowVendedLogDeliveryForResource s3:AssociateAccessGrantsIdentityCenter s3:CreateAccessGrant
	s3:CreateAccessGrantsInstance s3:CreateAccessGrantsLocation s3:CreateAccessPoint
	s3:CreateAccessPointForObjectLambda s3:CreateBucketMetadataTableConfiguration s3:CreateJob
	s3:CreateMultiRegionAccessPoint s3:CreateStorageLensGroup s3:DeleteAccessGrant s3:DeleteAccessGrantsInstance
	s3:DeleteAccessGrantsInstanceResourcePolicy s3:DeleteAccessGrantsLocation s3:DeleteAccessPoint
	s3:DeleteAccessPointForObjectLambda s3:DeleteAccessPointPolicy s3:DeleteAccessPointPolicyForObjectLambda
	s3:DeleteBucketMetadataTableConfiguration s3:DeleteJobTagging s3:DeleteMultiRegionAccessPoint
	s3:DeleteObjectAnnotation s3:DeleteObjectVersionAnnotation s3:DeleteStorageLensConfiguration
	s3:DeleteStorageLensConfigurationTagging s3:DeleteStorageLensGroup s3:DescribeJob
	s3:DescribeMultiRegionAccessPointOperation s3:DissociateAccessGrantsIdentityCenter s3:GetAccessGrant
	s3:GetAccessGrantsInstance s3:GetAccessGrantsInstanceForPrefix s3:GetAccessGrantsInstanceResourcePolicy
	s3:GetAccessGrantsLocation s3:GetAccessPoint s3:GetAccessPointConfigurationForObjectLambda
	s3:GetAccessPointForObjectLambda s3:GetAccessPointPolicy s3:GetAccessPointPolicyForObjectLambda
	s3:GetAccessPointPolicyStatus s3:GetAccessPointPolicyStatusForObjectLambda s3:GetAccountPublicAccessBlock
	s3:GetBucketAbac s3:GetBucketMetadataTableConfiguration s3:GetDataAccess s3:GetIpConfiguration s3:GetJobTagging
	s3:GetMultiRegionAccessPoint s3:GetMultiRegionAccessPointPolicy s3:GetMultiRegionAccessPointPolicyStatus
	s3:GetMultiRegionAccessPointRoutes s3:GetObjectAnnotation s3:GetObjectVersionAnnotation
	s3:GetObjectVersionAnnotationForReplication s3:GetStorageLensConfiguration
	s3:GetStorageLensConfigurationTagging s3:GetStorageLensDashboard s3:GetStorageLensGroup s3:InitiateReplication
	s3:ListAccessGrants s3:ListAccessGrantsInstances s3:ListAccessGrantsLocations s3:ListAccessPoints
	s3:ListAccessPointsForObjectLambda s3:ListBucketByTags s3:ListCallerAccessGrants s3:ListJobs
	s3:ListMultiRegionAccessPoints s3:ListObjectAnnotations s3:ListObjectVersionAnnotations
	s3:ListStorageLensConfigurations s3:ListStorageLensGroups s3:ListTagsForResource s3:PauseReplication
	s3:PutAccessGrantsInstanceResourcePolicy s3:PutAccessPointConfigurationForObjectLambda s3:PutAccessPointPolicy
	s3:PutAccessPointPolicyForObjectLambda s3:PutAccessPointPublicAccessBlock s3:PutAccountPublicAccessBlock
	s3:PutBucketAbac s3:PutIpConfiguration s3:PutJobTagging s3:PutMultiRegionAccessPointPolicy
	s3:PutObjectAnnotation s3:PutObjectVersionAnnotation s3:PutStorageLensConfiguration
	s3:PutStorageLensConfigurationTagging s3:ReplicateObjectAnnotation s3:SubmitMultiRegionAccessPointRoutes
	s3:UntagResource s3:UpdateAccessGrantsLocation s3:UpdateBucketMetadataAnnotationTableConfiguration
	s3:UpdateBucketMetadataInventoryTableConfiguration s3:UpdateBucketMetadataJournalTableConfiguration
	s3:UpdateJobPriority s3:UpdateJobStatus s3:UpdateObjectEncryption s3:UpdateStorageLensGroup

	sts:AssumeRoleWithSAML sts:AssumeRoot sts:DecodeAuthorizationMessage sts:GetAccessKeyInfo
	sts:GetDelegatedAccessToken sts:GetFederationToken sts:GetServiceBearerToken sts:GetSessionToken
	sts:GetWebIdentityToken sts:SetContext sts:TagGetWebIdentityToken

	s3:ForceDeleteBucket s3:GetBucketQOS s3:ListenBucketNotification s3:ListenNotification s3:PutBucketQOS
	s3:PutObjectFanOut s3:ResetBucketReplicationState`))

// unenforcedActions lists, in lower case, the actions that are named after an operation that granary has, but that
// do not govern it. A policy may allow them, to no effect, but must not rely on them for a restriction.
var unenforcedActions = []struct{ name, advice string }{
	{"s3:headbucket", "use s3:ListBucket"},
	{"s3:listobjects", "use s3:ListBucket"},
	{"s3:deletebucketcors", "use s3:PutBucketCORS"},
	{"s3:deletebucketownershipcontrols", "use s3:PutBucketOwnershipControls"},
	{"sts:getcalleridentity", "as at AWS, it needs no permission"},
}
