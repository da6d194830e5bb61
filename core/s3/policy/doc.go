// Package policy has the policies of buckets: documents in the language of AWS that allow or deny actions in
// a bucket, to some keys, under some conditions.
//
//  1. [Parse] parses a document once, when it is written. It refuses unknown elements by name, so a stored
//     policy does all that it says.
//  2. [Policy.Judge] returns whether the policy allows or denies a request, or does not mention it, and which
//     statement decides. A denial takes precedence over all permissions.
//  3. [Policy.Public] reports whether the policy gives access to everybody.
//
// The table of actions, in action.go, also says which permission of a grant includes an action. Package
// bucket decides about a request, from grants and policy together.
//
// Everything here is a pure function of its arguments.
//
// Source: "Bucket policies" and "Policies and permissions" in the S3 user guide; "IAM JSON policy elements".
package policy
