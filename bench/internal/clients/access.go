//go:build linux

package clients

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
)

// The size of an accessTrial.
const (
	accessUsers          = 1000
	accessPolicies       = 200 // of users, groups and service accounts
	accessBucketPolicies = 30
)

// accessBuckets lists the buckets without a policy.
var accessBuckets = []string{"data", "data2", "app-logs"}

// accessTrial gives a real MinIO random policies, imports its users and buckets, and sends the same requests to both
// stores. granary must refuse what MinIO refuses, and may refuse more only as far as the receipts have announced it.
type accessTrial struct{}

func (accessTrial) label() string { return "import-minio-access" }

// accessSession is the state of an accessTrial.
type accessSession struct {
	importSession
	mc             string
	random         *rand.Rand
	subjects       []accessSubject
	bucketPolicies []string            // the policy of policyBucket(i)
	keyLosses      map[string][]string // the kinds of loss in the receipt, by access key
	bucketLosses   map[string][]string // the same for anonymous clients, by bucket

	compared, allowed, lost int
	violations              []error
}

func policyBucket(i int) string { return fmt.Sprint("public", i) }

func (t accessTrial) run(ctx context.Context, e *testEnv) (cells []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	seed := cmp.Or(e.seed, uint64(rand.Uint32()))
	s := &accessSession{
		importSession: importSession{home: filepath.Join(e.runDir, t.label())},
		mc:            filepath.Join(e.cacheDir, "mc", "bin", "mc"),
		random:        rand.New(rand.NewPCG(seed, 0)),
		keyLosses:     map[string][]string{},
		bucketLosses:  map[string][]string{},
	}
	if err := e.installClient(ctx, "mc"); err != nil {
		return nil, err
	}
	if s.source, err = e.startPeer(ctx, minioPeer, s.home); err != nil {
		return nil, err
	}
	defer s.source.Close()
	if s.destination, _, err = cluster.StartDev(ctx, cluster.Options{Binary: e.binary, Folder: s.home}); err != nil {
		return nil, err
	}
	defer s.destination.Close()

	steps := []func(context.Context) error{s.createBuckets, s.importBuckets, s.suspendVersioning, s.importIdentities,
		s.calibrateProbes, s.compareBucketPolicies, s.compareIdentities}
	for i := 0; i < len(steps) && err == nil; i++ {
		err = steps[i](ctx)
	}
	if n := len(s.violations); n > 0 || err != nil {
		return nil, errors.Join(err, errors.Join(s.violations[:min(n, 100)]...),
			fmt.Errorf("%d violations; repeat with -seed %d", n, seed))
	}
	return []string{minioPeer.version, fmt.Sprintf("%d users and %d policies: MinIO allows %d of %d requests, and "+
		"granary refuses %d of those", accessUsers, accessPolicies+accessBucketPolicies, s.allowed, s.compared,
		s.lost)}, nil
}

func (s *accessSession) createBuckets(ctx context.Context) error {
	client, err := s.source.S3Client(0)
	if err != nil {
		return err
	}
	s.from = client.Client
	for _, bucket := range accessBuckets {
		if err := s.fillBucket(ctx, bucket); err != nil {
			return err
		}
	}
	for i := range accessBucketPolicies {
		if err := errors.Join(s.fillBucket(ctx, policyBucket(i)), s.setRandomPolicy(ctx, policyBucket(i))); err != nil {
			return err
		}
	}
	return nil
}

// fillBucket creates a bucket with the objects that the probes read.
func (s *accessSession) fillBucket(ctx context.Context, bucket string) error {
	s.bucket = bucket
	err := s.from.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
	tagged := minio.PutObjectOptions{UserTags: map[string]string{"color": "red"}}
	for _, folder := range probeFolders {
		_, putErr := s.put(ctx, folder+"tagged.jpg", "content", tagged)
		err = errors.Join(err, putErr, s.putEach(ctx, folder+"plain.txt"))
	}
	return err
}

// setRandomPolicy draws policies until MinIO accepts one. It refuses actions that have no resource of their kind.
func (s *accessSession) setRandomPolicy(ctx context.Context, bucket string) error {
	for {
		template := randomPolicy(s.random, bucketResources, "*", "*", "*", "*", fullSubject.user, emptySubject.user)
		document := strings.ReplaceAll(string(template), "BUCKET", bucket)
		err := s.from.SetBucketPolicy(ctx, bucket, document)
		if minio.ToErrorResponse(err).StatusCode != http.StatusBadRequest {
			s.bucketPolicies = append(s.bucketPolicies, document)
			return err
		}
	}
}

var lossNote = regexp.MustCompile(`access may differ \((.*?)\)`)

// importBuckets imports all buckets. The command fails if it leaves a policy out.
func (s *accessSession) importBuckets(ctx context.Context) error {
	n := s.destination.Nodes[0]
	cmd := exec.CommandContext(ctx, n.Binary(), "import", "http://"+s.source.Nodes[0].S3, "--key", s.source.Key.ID,
		"--apply-rules", "--json")
	var stderr strings.Builder
	cmd.Env = n.Env()
	cmd.Stdin = strings.NewReader(s.source.Key.Secret + "\n")
	cmd.Stderr = &stderr
	out, exit := cmd.Output()
	var receipts []struct {
		Bucket      string
		Notes       []string
		NotImported []jsonObject `json:"not_imported"`
	}
	err := errors.Join(exit, json.Unmarshal(out, &receipts))
	for _, r := range receipts {
		for _, match := range lossNote.FindAllStringSubmatch(strings.Join(r.Notes, "\n"), -1) {
			s.bucketLosses[r.Bucket] = append(s.bucketLosses[r.Bucket], match[1])
		}
		if len(r.NotImported) > 0 {
			err = errors.Join(err, fmt.Errorf("%s: not imported: %v", r.Bucket, r.NotImported))
		}
	}
	if err != nil {
		return fmt.Errorf("import the buckets: %w\n%s", err, outputTail(stderr.String()))
	}
	return nil
}

// suspendVersioning makes the imported objects versions, with the ID "null" in both stores.
func (s *accessSession) suspendVersioning(ctx context.Context) error {
	to, err := s.destination.S3Client(0)
	if err != nil {
		return err
	}
	buckets, err := s.from.ListBuckets(ctx)
	for _, b := range buckets {
		err = errors.Join(err, s.from.SuspendVersioning(ctx, b.Name), to.Client.SuspendVersioning(ctx, b.Name))
	}
	return err
}

// importIdentities creates users in MinIO and imports them. The first attempt must agree with its preview, and leave
// out only disabled groups.
func (s *accessSession) importIdentities(ctx context.Context) (err error) {
	if s.subjects, err = writeRandomIdentities(s.random, filepath.Join(s.home, "random.zip")); err != nil {
		return err
	}
	commands := []string{"admin cluster iam import old random.zip"}
	for _, who := range s.subjects {
		if who.disabledGroup != "" { // MinIO ignores the status of a group in the file
			commands = append(commands, "admin group disable old "+who.disabledGroup)
		}
	}
	for _, command := range append(commands, "admin cluster iam export old") {
		cmd := exec.CommandContext(ctx, s.mc, strings.Fields(command)...)
		cmd.Dir = s.home
		cmd.Env = []string{"HOME=" + s.home, "TMPDIR=" + s.home,
			"MC_HOST_old=http://" + s.source.Key.ID + ":" + s.source.Key.Secret + "@" + s.source.Nodes[0].S3}
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("mc %s: %w\n%s", command, err, outputTail(string(out)))
		}
	}

	var receipts [2]struct {
		Imported []string
		Omitted  []struct{ Name, Reason string }
		Losses   []struct {
			Kind string
			Keys []string
		}
	}
	for i, flag := range []string{"--yes=false", "--yes"} {
		out, err := s.destination.Nodes[0].RunCommand(ctx, "user", "import",
			filepath.Join(s.home, "old-iam-info.zip"), "--json", flag)
		if err := cmp.Or(err, json.Unmarshal([]byte(out), &receipts[i])); err != nil {
			return err
		}
	}
	preview, result := receipts[0], receipts[1]
	if !reflect.DeepEqual(preview, result) || len(result.Imported) < 2*accessUsers {
		err = fmt.Errorf("the preview has %d entries and the import %d: want equal receipts with all users and keys",
			len(preview.Imported), len(result.Imported))
	}
	for _, who := range s.subjects {
		if !slices.Contains(result.Imported, who.key) { // both stores would refuse all of its requests
			err = errors.Join(err, fmt.Errorf("the key %s was not imported", who.key))
		}
	}
	for _, o := range result.Omitted {
		if !strings.HasPrefix(o.Reason, "it is disabled") {
			err = errors.Join(err, fmt.Errorf("left out %s: %s", o.Name, o.Reason))
		}
	}
	for _, loss := range result.Losses {
		for _, key := range loss.Keys {
			s.keyLosses[key] = append(s.keyLosses[key], loss.Kind)
		}
	}
	return err
}

// calibrateProbes checks that in both stores, every probe tells a user with all permissions from one without any.
func (s *accessSession) calibrateProbes(ctx context.Context) error {
	for _, template := range accessProbes {
		p := template.instantiate(s.random, accessBuckets[0], "")
		for name, store := range map[string]*cluster.Cluster{"MinIO": s.source, "granary": s.destination} {
			withAll, errAll := p.isAllowed(ctx, store, fullSubject.key, accessBuckets[0])
			withNone, errNone := p.isAllowed(ctx, store, emptySubject.key, accessBuckets[0])
			if err := cmp.Or(errAll, errNone); err != nil {
				return err
			}
			if !withAll || withNone {
				s.violations = append(s.violations, fmt.Errorf("%s allows %s with all permissions: %t, with none: %t",
					name, p.request, withAll, withNone))
			}
		}
	}
	return nil
}

func (s *accessSession) compareBucketPolicies(ctx context.Context) error {
	for i, document := range s.bucketPolicies {
		for _, p := range accessProbes {
			for _, who := range []accessSubject{{}, pick(s.random, []accessSubject{fullSubject, emptySubject})} {
				who.policies = "\n  bucket: " + document
				if _, err := s.compareAnswers(ctx, who, policyBucket(i), p); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (s *accessSession) compareIdentities(ctx context.Context) error {
	for _, who := range s.subjects {
		for _, p := range accessProbes {
			for _, bucket := range []string{accessBuckets[0], pick(s.random, accessBuckets[1:])} {
				if _, err := s.compareAnswers(ctx, who, bucket, p); err != nil {
					return err
				}
			}
		}
		if err := s.compareOwnBucket(ctx, who); err != nil {
			return err
		}
	}
	return nil
}

// compareOwnBucket checks that the creator of a bucket gains nothing from owning it.
func (s *accessSession) compareOwnBucket(ctx context.Context, who accessSubject) error {
	bucket := "data-" + who.key + "-logs"
	created, err := s.compareAnswers(ctx, who, bucket, accessProbe{request: "PUT /BUCKET", losses: "create-bucket"})
	for _, request := range []string{"GET /BUCKET?policy", "PUT /BUCKET/NEW", "DELETE /BUCKET/NEW"} {
		if created && err == nil {
			_, err = s.compareAnswers(ctx, who, bucket, accessProbe{request: request})
		}
	}
	return err
}

// compareAnswers sends a probe to both stores, records any violation, and reports whether both have allowed it.
func (s *accessSession) compareAnswers(ctx context.Context, who accessSubject, bucket string,
	template accessProbe) (bool, error) {
	p := template.instantiate(s.random, bucket, who.user)
	before, errBefore := p.isAllowed(ctx, s.source, who.key, bucket)
	after, errAfter := p.isAllowed(ctx, s.destination, who.key, bucket)
	if err := cmp.Or(errBefore, errAfter); err != nil {
		return false, err
	}
	s.compared++
	if before {
		s.allowed++
	}

	var violation string
	switch {
	case after && !before:
		isHarmless, err := s.hasEquivalentInMinIO(ctx, who, bucket, p)
		if err != nil {
			return false, err
		}
		if !isHarmless {
			violation = "gains"
		}
	case before && !after:
		s.lost++
		announced := s.keyLosses[who.key]
		if who.key == "" {
			announced = s.bucketLosses[bucket]
		}
		isAnnounced := func(kind string) bool { return slices.Contains(announced, kind) }
		if !slices.ContainsFunc(strings.Fields(p.losses), isAnnounced) {
			violation = "silently loses"
		}
	}
	if violation != "" {
		s.violations = append(s.violations, fmt.Errorf("key %q %s %s (bucket %s, header %q, referer %q)%s",
			who.key, violation, p.request, bucket, p.header, p.referer, who.policies))
	}
	return before && after, nil
}

// hasEquivalentInMinIO reports whether MinIO allows a probe without a signature, or in the form of its sameAs.
func (s *accessSession) hasEquivalentInMinIO(ctx context.Context, who accessSubject, bucket string,
	p accessProbe) (bool, error) {
	for _, request := range []string{p.request, cmp.Or(p.sameAs, p.request)} {
		p.request = request
		for _, key := range []string{who.key, ""} {
			isAllowed, err := p.isAllowed(ctx, s.source, key, bucket)
			if err != nil {
				return false, err
			}
			if isAllowed {
				return true, nil
			}
		}
	}
	return false, nil
}
