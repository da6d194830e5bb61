package verify

import (
	"bytes"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"testing"
	"time"
)

// FuzzParse: a report with the node's key is accepted only if it says what the node has signed.
//
//fuzz:others
func FuzzParse(f *testing.F) {
	at := time.Unix(1e9, 0).UTC()
	good := &Report{Cluster: "c", Node: "n", Started: at, Ended: at, Verdict: Degraded, Replicas: 2}
	good.addObject(ObjectRedundancy{Bucket: "b", Key: "k", Redundancy: Redundancy{Copies: 1, Zones: 1}})
	good.faultsEntryFor("n").Missing++
	failed := good.signWith(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
	seed, err := json.Marshal(good)
	if _, refused := ParseSignedReport(seed); errors.Join(failed, err, refused) != nil {
		f.Fatal(failed, err, refused)
	}
	f.Add(seed)
	f.Add(bytes.Replace(seed, []byte(Degraded), []byte(Intact), 1))
	f.Fuzz(func(t *testing.T, raw []byte) {
		r, err := ParseSignedReport(raw)
		if err != nil || r.Signer() != good.Signer() {
			return
		}
		if again, err := json.Marshal(r); err != nil || !bytes.Equal(again, seed) {
			t.Fatalf("%q is accepted as %s, %v", raw, again, err)
		}
	})
}
