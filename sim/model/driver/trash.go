package driver

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/generator"
)

// callAdmin sends a request to the admin API, and decodes a successful response into out unless that is nil. The
// results are those of exchange.
func (d *Driver) callAdmin(node int, method, target string, in fields, out any) (checker.Outcome, string) {
	m := adminMessage(method, target, in)
	m.Node = node % d.cluster.Nodes()
	reply, err := d.cluster.Send(m)
	switch {
	case errors.Is(err, ErrNotSent):
		return checker.Refused, err.Error()
	case err != nil:
		return checker.Unknown, err.Error()
	}

	var failure struct{ Code, Message string }
	if reply.Status != http.StatusOK || out == nil {
		out = &failure
	}
	switch err := json.Unmarshal(reply.Body, out); {
	case err != nil:
		return checker.Answered, malformed(err).Error
	case reply.Status >= 500: // even "unavailable" can follow a step that has succeeded
		return checker.Unknown, failure.Code + ": " + failure.Message
	case failure.Code == "no_such_bucket":
		return checker.Answered, model.NoSuchBucket
	}
	return checker.Answered, failure.Code
}

// prepareAsOperator is like prepare, for a step that uses the admin API.
func (d *Driver) prepareAsOperator(s generator.Step) attempt {
	r, _ := d.resolve(s) // it needs no upload
	switch {
	case s.Kind == model.SetNotification && d.WebhookURL == "":
		return nil
	case s.Kind == generator.CreatePlace:
		b := d.bucket(s.Bucket)
		b.place, b.awaitsTrash = true, s.AwaitsTrash && d.history.Day < model.Day
		r.Kind, r.Settings.Place = model.CreateBucket, true
	}
	return func(node int) bool { return d.sendAsOperator(s.ID, node, r) }
}

// sendAsOperator sends one of the model's requests that use the admin API, and records it.
func (d *Driver) sendAsOperator(id, node int, r model.Request) (answered bool) {
	op := d.begin(id, node, r)
	var outcome checker.Outcome
	var code string
	switch path := "buckets/" + r.Bucket; r.Kind {
	case model.CreateBucket:
		outcome, code = d.createPlace(node, r.Bucket)
	case model.SetNotification:
		outcome, code = d.callAdmin(node, http.MethodPut, path+"/notifications",
			fields{"url": d.WebhookURL, "events": allEvents}, nil)
	case model.SetTrash:
		outcome, code = d.callAdmin(node, http.MethodPut, path+"/trash", fields{"enabled": r.Settings.Trash}, nil)
	case model.RestoreFromTrash:
		outcome, code = d.restore(node, path, r)
	case model.EmptyTrash:
		outcome, code = d.emptyTrash(node, path)
	}
	d.end(op, outcome, model.Response{Error: code})
	return outcome == checker.Answered
}

// createPlace creates a user and their place, and gives the owner key all permissions on it. It can be repeated.
func (d *Driver) createPlace(node int, name string) (outcome checker.Outcome, code string) {
	user := "user/" + name
	for _, call := range []struct {
		target string
		in     fields
	}{
		{"identities", fields{"id": user}},
		{"places", fields{"owner": user, "bucket": name}},
		{"buckets/" + name + "/allow", fields{"key": d.owner.ID, "read": true, "write": true, "owner": true}},
	} {
		outcome, code = d.callAdmin(node, http.MethodPost, call.target, call.in, nil)
		if code != "" && code != "identity_exists" {
			break
		}
	}
	return outcome, code
}

// restoreFailures translates the explanations of RestoreFromTrash, which has no error codes for single files.
var restoreFailures = []struct{ text, code string }{
	{"another file has its name", model.PreconditionFailed},
	{"no longer in the trash", model.NoSuchVersion},
	{"a delete marker", model.MethodNotAllowed},
	{"it is locked", model.AccessDenied},
}

func (d *Driver) restore(node int, path string, r model.Request) (checker.Outcome, string) {
	var out struct{ Failures []struct{ Message string } }
	outcome, code := d.callAdmin(node, http.MethodPost, path+"/trash/restore",
		fields{"files": []fields{{"key": r.Key, "version": r.VersionID}}, "replace": !r.IfNoneMatch}, &out)
	if len(out.Failures) == 0 {
		return outcome, code
	}
	for _, f := range restoreFailures {
		if strings.Contains(out.Failures[0].Message, f.text) {
			return checker.Answered, f.code
		}
	}
	return checker.Unknown, out.Failures[0].Message
}

// emptyTrash empties all pages of a trash.
func (d *Driver) emptyTrash(node int, path string) (checker.Outcome, string) {
	_, start := d.cluster.Now()
	for from := ""; ; {
		var out struct{ Next string }
		outcome, code := d.callAdmin(node, http.MethodPost, path+"/trash/empty",
			fields{"before": start.AddDate(100, 0, 0), "from": from}, &out)
		if code != "" && from != "" {
			return checker.Unknown, code
		}
		if from = out.Next; from == "" {
			return outcome, code
		}
	}
}

// settleTrash enables the trash of a place, which ends any interrupted change of its versioning. It then disables the
// trash, so that nothing expires while the state is read, unless Verify waits for that.
func (d *Driver) settleTrash(b *bucket) error {
	if !b.place {
		return nil
	}
	for _, enabled := range []bool{true, b.awaitsTrash} {
		id := d.newID()
		r := model.Request{Kind: model.SetTrash, Bucket: b.name, Settings: model.Settings{Trash: enabled}}
		if !d.insist(func(node int) bool { return d.sendAsOperator(id, node, r) }) {
			return d.unanswered(b)
		}
	}
	return nil
}
