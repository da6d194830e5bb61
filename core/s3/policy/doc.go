// Package policy parses and evaluates S3 bucket policies: JSON documents in the AWS policy language that
// allow or deny actions on a bucket to access keys, subject to conditions.
//
//  1. [Parse] validates a document when it is written. It rejects and names any unsupported element, so every
//     part of a stored policy is enforced. [Policy.CheckConditionKeys] adds a check for new statements only.
//  2. [Policy.Evaluate] returns whether the policy allows, denies or does not apply to a request, and the
//     deciding statement. An explicit Deny overrides every Allow.
//  3. [Policy.IsPublic] reports whether the policy grants public access.
//
// [ParseIdentity] reads the policies of users, groups, roles and sessions, which are evaluated in the same way.
//
// The action table in action.go also maps each action to the grant permissions that allow it. Package bucket
// combines grants and the policy into the final access decision.
//
// All functions are pure.
//
// Source: "Bucket policies" and "Policies and permissions" in the S3 user guide; "IAM JSON policy elements".
//
// This package is not public API, and may change at any time.
package policy
