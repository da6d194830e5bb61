package checker

import (
	"slices"
	"testing"
	"time"

	"granary/sim/model"
)

func TestConfigHistories(t *testing.T) {
	// at returns an acknowledged request that takes one second.
	at := func(second float64, kind model.Kind, a model.Access, shown ...model.Entry) *Operation {
		call := time.Duration(second * float64(time.Second))
		return &Operation{
			Request:  model.Request{Kind: kind, Bucket: "b", Access: a},
			Call:     call,
			Return:   call + time.Second,
			Outcome:  Answered,
			Response: model.Response{Config: model.NewConfig(shown)},
		}
	}
	fails := func(op *Operation, code string) *Operation { op.Response.Error = code; return op }
	interrupted := func(op *Operation) *Operation { op.Outcome = Unknown; return op }
	atRest := func(op *Operation) *Operation { op.AtRest = true; return op }
	add := func(e ...model.Entry) model.Access { return model.Access{Add: e} }
	remove := func(e ...model.Entry) model.Access { return model.Access{Remove: e} }

	anna := model.Access{Guest: "user/anna"}
	reads := model.Access{Guest: anna.Guest, Action: model.Read, Prefix: "a/x/"}
	grant := model.Entry{Section: model.PrefixGrants, Guest: anna.Guest, Action: model.Read, Name: "a/"}
	bucketGrant := model.Entry{Section: model.Grants, Guest: anna.Guest, Action: model.Read}
	denial := model.Entry{Section: model.Statements, Action: model.Read, Name: "a/x/", Value: "Deny"}
	public := model.Entry{Section: model.PublicPrefixes, Name: "a/"}
	block := model.Entry{Section: model.PublicBlock, Name: model.RestrictPublicBuckets}
	tag := model.Entry{Section: model.BucketTags, Name: "team", Value: "ops"}
	allow, deny := at(20, model.Allow, add(grant), grant), at(40, model.Deny, remove(grant))

	type ops = []*Operation
	setup := ops{at(0, model.CreateBucket, model.Access{}), at(2, model.CreateUser, anna), at(4, model.ImportKey, anna)}
	for _, c := range []struct {
		name  string
		legal bool
		ops   ops
	}{
		{"a grant allows", true, ops{allow, at(35, model.Probe, reads)}},
		{"a grant is ignored", false, ops{allow, fails(at(35, model.Probe, reads), model.AccessDenied)}},
		{"a recent revocation is ignored", true, ops{allow, deny, at(50, model.Probe, reads)}},
		{"an old revocation is ignored", false, ops{allow, deny, at(52, model.Probe, reads)}},
		{"a command misses a recent grant", false,
			ops{allow, fails(at(22, model.Deny, remove(grant)), model.NoSuchRule)}},
		{"a denial is ignored", false, ops{at(10, model.PutPolicy, add(denial)),
			at(20, model.Allow, add(grant), grant, denial), at(35, model.Probe, reads)}},
		{"the block is ignored", false, ops{at(10, model.MakePublic, add(public), public),
			at(20, model.PutPublicAccessBlock, add(block)), at(35, model.Probe, reads)}},

		{"racing changes take effect in either order", true,
			ops{at(20, model.Allow, add(grant), grant, tag), at(20.5, model.ChangeTags, add(tag), tag)}},
		{"racing changes miss each other", false, ops{allow, at(20.5, model.MakePublic, add(public), public)}},
		{"an interrupted revocation comes and goes", true, ops{allow, interrupted(at(22, model.Deny, remove(grant))),
			at(24, model.ChangeTags, add(tag), tag), at(26, model.ChangeTags, add(tag), grant, tag)}},
		{"a probe contradicts the state at rest", false, ops{allow, interrupted(at(22, model.Deny, remove(grant))),
			atRest(at(90, model.GetConfig, model.Access{})), atRest(at(92, model.Probe, reads))}},

		{"a deleted user leaves a racing grant behind", true,
			ops{allow, at(20.5, model.DeleteUser, anna), at(30, model.ChangeTags, add(tag), grant, tag)}},
		{"a new user inherits it", false, ops{allow, at(20.5, model.DeleteUser, anna), at(25, model.CreateUser, anna),
			at(30, model.ChangeTags, add(tag), grant, tag)}},
		{"a grant that races with a new user is void", true,
			ops{at(18, model.DeleteUser, anna), at(20, model.Allow, add(bucketGrant)), at(20, model.CreateUser, anna)}},
		{"a grant that follows a new user is void", false,
			ops{at(16, model.DeleteUser, anna), at(18, model.CreateUser, anna), at(20, model.Allow, add(bucketGrant))}},
		{"a grant that races with the first user is void", false, ops{at(2.5, model.Allow, add(bucketGrant))}},
		{"a new user inherits a key", false, ops{at(20, model.DeleteUser, anna), at(25, model.CreateUser, anna),
			at(27, model.Allow, add(grant), grant), at(40, model.Probe, reads)}},
		{"a repeated import keeps grants", true,
			ops{allow, at(25, model.ImportKey, anna), at(40, model.Probe, reads)}},
		{"a new bucket inherits a grant", false, ops{allow, at(22, model.DeleteBucket, model.Access{}),
			at(24, model.CreateBucket, model.Access{}), at(40, model.Probe, reads)}},
	} {
		r := Check(&History{Ops: slices.Concat(setup, c.ops)})
		if r.Undecided > 0 || (len(r.Violations) == 0) != c.legal {
			t.Errorf("%s: legal = %v, but the result is %+v", c.name, c.legal, r)
		}
	}
}
