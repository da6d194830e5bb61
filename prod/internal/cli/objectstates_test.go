package cli

import (
	"bytes"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/s3/auth"
	objectmodel "granary/core/store/object/model"
	"granary/prod/internal/cli/internal/app"
	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/driver"
	"granary/sim/model/generator"
)

// The buckets that TestCopiesKeepEveryField copies. Only a bucket that has never been versioned can hold objects
// without versions, and only a place can hold renames.
const (
	plainBucket = "plain"
	placeBucket = "family"
)

// modelNode is a real node that implements driver.Cluster for one client, which never pauses.
type modelNode struct {
	*testStore
	start     time.Time
	key       driver.Credentials
	endpoints map[driver.API]string
	admin     *app.Client
	// partitionKeys has the K2V partition keys that were written, in any bucket.
	partitionKeys map[string]bool
}

var modelNodeFlags = []string{"--set", "s3.region=" + driver.Region}

func startModelNode(t *testing.T) *modelNode {
	n := &modelNode{
		testStore:     startTestStore(t, modelNodeFlags...),
		start:         time.Now().Truncate(time.Second),
		partitionKeys: map[string]bool{},
	}
	n.run(0, "", "key create main --create-buckets --enable-object-lock --set-dates")
	n.connect()
	return n
}

// connect finds the endpoints of the running server.
func (n *modelNode) connect() {
	var vars map[string]string
	text := n.run(0, "{", "env --key main --json --show-secret") // may begin with a note
	n.must(json.Unmarshal([]byte(text[strings.Index(text, "{"):]), &vars))
	n.key = driver.Credentials{ID: vars["AWS_ACCESS_KEY_ID"], Secret: vars["AWS_SECRET_ACCESS_KEY"]}
	n.endpoints = map[driver.API]string{driver.S3: vars["AWS_ENDPOINT_URL"], driver.K2V: vars["K2V_ENDPOINT"]}

	env := []string{"GRANARY_DATA_DIR=" + filepath.Join(n.dir, "granary-data")}
	var err error
	n.admin, err = (&app.App{Invocation: app.Invocation{Env: env}}).NewAdminClient()
	n.must(err)
}

func (n *modelNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *modelNode) Nodes() int                      { return 1 }
func (n *modelNode) Now() (time.Duration, time.Time) { return time.Since(n.start), n.start }
func (n *modelNode) Sleep(time.Duration)             {}

func (n *modelNode) Go(f func()) (wait func()) {
	f()
	return func() {}
}

func (n *modelNode) Send(m driver.Message) (driver.Reply, error) {
	r, err := http.NewRequestWithContext(n.t.Context(), m.Method, n.endpoints[m.API]+m.Target, bytes.NewReader(m.Body))
	n.must(err)
	r.Header.Set("Accept-Encoding", "identity") // or the client would decode objects that have a Content-Encoding
	maps.Copy(r.Header, m.Header)
	if m.Key.ID != "" {
		signer := auth.Signer{
			Key:       auth.KeyID(m.Key.ID),
			Secret:    auth.Secret(m.Key.Secret),
			Region:    driver.Region,
			Service:   string(m.API),
			PathTwice: m.API == driver.K2V,
		}
		_, err = signer.Sign(&auth.Request{
			Method:        m.Method,
			Path:          r.URL.EscapedPath(),
			Query:         r.URL.RawQuery,
			Host:          r.URL.Host,
			Header:        r.Header,
			ContentLength: r.ContentLength,
		}, time.Now(),
			auth.PayloadHash(auth.Unsigned, [32]byte{}))
		n.must(err)
	}

	send := http.DefaultClient.Do
	if m.API == driver.Admin {
		send = n.admin.Send
	}
	resp, err := send(r)
	n.must(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	n.must(err)
	return driver.Reply{Status: resp.StatusCode, Header: resp.Header, Body: body}, nil
}

// trySend sends an S3 request. Each header has the form "Name: value".
func (n *modelNode) trySend(method, target, body string, headers ...string) driver.Reply {
	m := driver.Message{
		API:    driver.S3,
		Key:    n.key,
		Method: method,
		Target: target,
		Header: http.Header{},
		Body:   []byte(body),
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		m.Header.Set(name, value)
	}
	reply, _ := n.Send(m) // it ends the test instead of failing
	return reply
}

// send is like trySend, but the request must succeed.
func (n *modelNode) send(method, target, body string, headers ...string) driver.Reply {
	n.t.Helper()
	reply := n.trySend(method, target, body, headers...)
	if reply.Status >= 300 {
		n.t.Fatalf("%s %s: status %d: %s", method, target, reply.Status, reply.Body)
	}
	return reply
}

func objectPath(bucket, key string) string { return "/" + bucket + "/" + auth.EscapePath(key) }

// bucketKinds are the generator's kinds of step that have no key, apart from those that concern the configuration.
// writeAllStates sets versioning, object lock and the trash itself. The others only read or remove objects.
var bucketKinds = []model.Kind{model.CreateBucket, model.DeleteBucket, generator.EmptyBucket, generator.CreatePlace,
	model.PutVersioning, model.GetVersioning, model.PutObjectLock, model.GetObjectLock, model.PutLifecycle,
	model.GetLifecycle, model.SetTrash, model.EmptyTrash, model.SetNotification}

// drawHistories returns sequences of generated writes, each within one folder. Every write ends one of them.
func drawHistories(t *testing.T) (histories [][]generator.Step) {
	const lengthMax = 6
	isRead := regexp.MustCompile("^(Get|List|Read|Poll)").MatchString
	for seed := range uint64(300) {
		byFolder := map[string][]generator.Step{}
		for _, s := range generator.Draw(rand.New(rand.NewPCG(seed, 0)),
			generator.Options{Steps: 200, Sequential: true, BlockSize: objectmodel.InlineMax}) {
			switch {
			case s.Kind.ConcernsConfig(), slices.Contains(bucketKinds, s.Kind), isRead(string(s.Kind)):
			case s.Key == "":
				t.Fatalf("the generator has the new step %s: write the states that it causes, and add it to "+
					"bucketKinds", s.Kind)
			default:
				folder := s.Bucket + "/" + checker.Folder(s.Key)
				byFolder[folder] = append(slices.Clip(byFolder[folder]), s)
				if len(byFolder[folder]) <= lengthMax {
					histories = append(histories, byFolder[folder])
				}
			}
		}
	}
	return histories
}

// traitsOf describes the variant of a history's last step, with one string for each of its fields. It uses reflection,
// so that a new field or a new kind of value becomes a trait that the buckets must have.
func traitsOf(history []generator.Step) (traits []string) {
	last := history[len(history)-1]
	for field, value := range reflect.ValueOf(last).Fields() {
		class := fmt.Sprint(value)
		switch field.Name {
		case "ID", "Lane", "Pause", "Races", "Progress", "Node", "Stall", "Retries", "Repeat", "Bucket", "Key":
			continue // these determine only when and where the step runs
		case "Source":
			class = fmt.Sprint(last.Source == last.Key)
		case "Tags":
			class = fmt.Sprint(last.Tags != "")
		case "Lock":
			lock := last.Lock
			lock.Until = 0
			class = fmt.Sprint(lock)
		case "Version", "Match", "Upload", "Token":
			class = fmt.Sprint(min(value.Int(), 1))
		case "Size":
			limits := []int{0, objectmodel.InlineMax, model.PartSizeMin - 1}
			class = fmt.Sprint(slices.IndexFunc(limits, func(limit int) bool { return last.Size <= limit }))
		}
		traits = append(traits, fmt.Sprintf("%s with %s %s", last.Kind, field.Name, class))
	}

	// The object of a multipart upload gets its tags and its lock from the step that started the upload.
	for i, s := range slices.Backward(history) {
		if last.Kind == model.CompleteUpload && s.Kind == model.CreateUpload && s.Key == last.Key {
			for _, trait := range traitsOf(history[:i+1]) {
				traits = append(traits, "completed "+trait)
			}
			break
		}
	}
	return traits
}

// stateWriter writes generated histories, each into a folder of its own.
type stateWriter struct {
	*modelNode
	driver    *driver.Driver
	log       *checker.History
	histories [][]generator.Step
	traits    [][]string // of each history
	written   map[string]bool
	lastID    int
	// nullFolders are unused folders whose first key has a null version, which no step can write once versioning is on.
	nullFolders []string
}

// writeTraits writes histories until each trait of the selected steps has been the last change of some folder. It gives
// up on a trait that the bucket keeps refusing.
func (w *stateWriter) writeTraits(bucket string, selects func(generator.Step) bool) {
	const attemptsMax = 30
	attempts := map[string]int{}
	for i, history := range w.histories {
		isWanted := func(trait string) bool { return attempts[trait] < attemptsMax }
		if !selects(history[len(history)-1]) || !slices.ContainsFunc(w.traits[i], isWanted) {
			continue
		}
		succeeded := w.replay(bucket, history)
		for _, trait := range w.traits[i] {
			attempts[trait]++
			if succeeded {
				attempts[trait], w.written[trait] = attemptsMax, true
			}
		}
	}
}

// replay runs a history in a new folder, and reports whether its last step has succeeded.
func (w *stateWriter) replay(bucket string, history []generator.Step) (succeeded bool) {
	folder := fmt.Sprint("folder", w.lastID)
	if history[len(history)-1].Version == generator.NullVersion && len(w.nullFolders) > 0 {
		folder, w.nullFolders = w.nullFolders[0], w.nullFolders[1:]
	}
	for _, s := range history {
		w.lastID++
		s.ID = w.lastID
		s.Lane = 0
		s.Stall = 0
		s.Bucket = bucket
		s.Key = folder + "/" + path.Base(s.Key)
		if s.Source != "" {
			s.Source = folder + "/" + path.Base(s.Source)
		}
		if s.Lock.Mode != "" {
			s.Lock.Until = max(s.Lock.Until, model.Day) // it must not end while the copies are compared
		}
		if checker.IsItemRequest(s.Kind) {
			w.partitionKeys[folder] = true
		}

		first := len(w.log.Ops)
		w.driver.Run([]generator.Step{s}, testTimeout)
		succeeded = len(w.log.Ops) > first && w.log.Ops[len(w.log.Ops)-1].Succeeded()
	}
	return succeeded
}

// writeAllStates creates the buckets, and fills them with every state that the generator can cause, under each setting
// that affects objects.
func (n *modelNode) writeAllStates() {
	w := &stateWriter{modelNode: n, log: &checker.History{}, histories: drawHistories(n.t), written: map[string]bool{}}
	w.driver = driver.New(n, n.key, w.log)
	for _, history := range w.histories {
		w.traits = append(w.traits, traitsOf(history))
	}
	withoutTrash := func(s generator.Step) bool { return s.Kind != model.RestoreFromTrash }
	onlyObjects := func(s generator.Step) bool { return withoutTrash(s) && !checker.IsItemRequest(s.Kind) }
	withoutLock := func(s generator.Step) bool { return s.Lock == model.Lock{} && s.Kind != model.PutLegalHold }

	n.run(0, "", "bucket create "+plainBucket+" --owner main")
	w.writeTraits(plainBucket, func(s generator.Step) bool { return withoutTrash(s) && withoutLock(s) })
	n.writeUngeneratedStates(plainBucket)

	for _, command := range []string{"group create B", "place create group/B", "place trash disable B",
		"bucket allow B --key main --read --write --owner", "bucket versioning B --suspend"} {
		n.run(0, "", strings.ReplaceAll(command, "B", placeBucket))
	}
	w.writeTraits(placeBucket, func(s generator.Step) bool { return onlyObjects(s) && withoutLock(s) })
	for i := range 20 {
		w.nullFolders = append(w.nullFolders, fmt.Sprint("null", i))
		n.send("PUT", objectPath(placeBucket, w.nullFolders[i]+"/a"), "null")
	}
	n.send("DELETE", objectPath(placeBucket, "old null marker"), "")

	n.run(0, "", "bucket versioning "+placeBucket+" --enable")
	n.run(0, "", "bucket lock "+placeBucket+" --no-default-retention --yes")
	w.writeTraits(placeBucket, onlyObjects)
	n.send("PUT", objectPath(placeBucket, "old null marker"), "newer")
	n.writeUngeneratedStates(placeBucket)

	n.run(0, "", "place trash enable "+placeBucket+" --yes")
	w.writeTraits(placeBucket, func(s generator.Step) bool { return s.Kind == model.MoveObject || !withoutTrash(s) })

	for _, trait := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(w.traits...)))) {
		if !w.written[trait] {
			n.t.Errorf("the generator draws %s, but no such step has succeeded", trait)
		}
	}
}

// ssecKey is the key of the objects that use SSE-C.
const ssecKey = "a key of exactly thirty-two byte"

func ssecHeaders() []string {
	const prefix = "X-Amz-Server-Side-Encryption-Customer-"
	sum := md5.Sum([]byte(ssecKey))
	return []string{prefix + "Algorithm: AES256", prefix + "Key: " + base64.StdEncoding.EncodeToString([]byte(ssecKey)),
		prefix + "Key-MD5: " + base64.StdEncoding.EncodeToString(sum[:])}
}

// encryptedKey names the object that uses SSE-C.
const encryptedKey = "encrypted"

// unevenPartSizes are those of an object whose last part is larger than its first.
var unevenPartSizes = []int{5 << 20, 5<<20 + 1}

// writeUngeneratedStates writes objects with the fields that the reference model does not have.
func (n *modelNode) writeUngeneratedStates(bucket string) {
	n.run(0, "", "bucket acls "+bucket+" --enable --yes")
	headers := []string{"Content-Type: text/x", "Cache-Control: no-cache", "Content-Disposition: attachment",
		"Content-Encoding: gzip", "Content-Language: fr", "Expires: Tue, 01 Jan 2030 00:00:00 GMT",
		"X-Amz-Website-Redirect-Location: /elsewhere", "X-Amz-Storage-Class: GLACIER", "X-Amz-Acl: public-read",
		"X-Amz-Meta-Color: dark red", "X-Amz-Meta-Empty: ", "X-Amz-Tagging: a%20b=c%2Bd",
		"X-Granary-Last-Modified: Wed, 01 Jan 2020 00:00:00 GMT"}
	sum := sha256.Sum256([]byte("content"))
	checksum := base64.StdEncoding.EncodeToString(sum[:])
	withChecksum := "X-Amz-Checksum-Sha256: " + checksum

	n.send("PUT", objectPath(bucket, "all headers/é +%?"), "content", append(headers, withChecksum)...)
	n.send("PUT", objectPath(bucket, "folder/"), "")
	n.send("PUT", objectPath(bucket, encryptedKey), "content", ssecHeaders()...)

	beginUpload := func(key string, headers ...string) (target string) {
		target = objectPath(bucket, key)
		created := n.send("POST", target+"?uploads", "", headers...)
		return target + "?uploadId=" +
			string(regexp.MustCompile("<UploadId>(.*)</UploadId>").FindSubmatch(created.Body)[1])
	}
	upload := func(key string, number int, partChecksum string, headers ...string) {
		target := beginUpload(key, headers...)
		etag := n.send("PUT", fmt.Sprint(target, "&partNumber=", number), "content", withChecksum).Header.Get("Etag")
		n.send("POST", target, fmt.Sprintf("<CompleteMultipartUpload><Part><PartNumber>%d</PartNumber><ETag>%s</ETag>"+
			"%s</Part></CompleteMultipartUpload>", number, etag, partChecksum))
	}
	upload("multipart with all headers", 1, "", headers...)
	upload("without a first part", 3, "")
	upload("composite checksum", 1, "<ChecksumSHA256>"+checksum+"</ChecksumSHA256>", "X-Amz-Checksum-Algorithm: SHA256")

	if bucket != plainBucket { // one such large object is enough
		return
	}
	target, parts := beginUpload("uneven parts"), ""
	for i, size := range unevenPartSizes {
		reply := n.send("PUT", fmt.Sprint(target, "&partNumber=", i+1), strings.Repeat("x", size))
		parts += fmt.Sprintf("<Part><PartNumber>%d</PartNumber><ETag>%s</ETag></Part>", i+1, reply.Header.Get("Etag"))
	}
	n.send("POST", target, "<CompleteMultipartUpload>"+parts+"</CompleteMultipartUpload>")
}
