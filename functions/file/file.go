// Package file is the function that stores the files which agents need, such as their programs, and
// serves them to hives. Start with [New].
//
// A file is named by its SHA-256. Its record holds the progress of its upload, and its chunks are
// further keys of the same bucket. A replica holds only the chunks of the requests in flight, and any
// replica can serve any chunk.
//
// Invariants:
//
//   - A file is complete only if its stored chunks have its digest.
//   - A hive gets only the files that its declaration names.
//   - A file is collected only after no record has referred to it for a day, or when an upload needs
//     its space. It is never deleted while a record refers to it, except with force.
package file

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/semaphore"

	"muster/functions/internal/references"
	"muster/internal/agentconfig"
	"muster/internal/parallel"
	"muster/runtime"
	"muster/runtime/spec"
	"muster/runtime/store"
	"muster/wire"
)

// Deps holds the function's dependencies. The zero value describes the function without serving it.
type Deps struct {
	Bus *runtime.Bus
	Log *slog.Logger

	Deployments store.Log // nil unless the process hosts functions
}

type function struct {
	bucket  *runtime.Bucket
	records *store.Store[*record]
	holders references.Holders
	access  *references.Authorizer
	log     *slog.Logger
	reads   *semaphore.Weighted // limits the chunks that are being read for hives
}

// maxReads bounds the memory that a replica uses when many hives download at once.
const maxReads = 16

func newFunction(deps Deps) *function {
	f := &function{log: deps.Log, reads: semaphore.NewWeighted(maxReads)}
	if bus := deps.Bus; bus != nil {
		f.bucket = bus.Bucket(spec.Files)
		f.records = runtime.Store(f.bucket, codec)
		f.holders = references.Holders{
			Apps: bus.Bucket(spec.Apps), Rollouts: bus.Bucket(spec.Rollouts), Declarations: bus.Bucket(spec.Wanted), Reports: bus.Bucket(spec.Reported),
			Deployments: deps.Deployments,
		}
		f.access = references.NewAuthorizer(f.holders.Apps, f.holders.Declarations)
	}
	return f
}

// New returns the file function.
func New(deps Deps) runtime.Function {
	f := newFunction(deps)
	file, hidden := []string{"sha256"}, spec.Command{Hidden: true}
	return runtime.Function{
		Name: wire.File, Version: "1.0.0", Description: "stores the files of agents", Added: true,
		Glance:       &spec.StatusSection{Optional: true},
		Buckets:      append([]runtime.Use{{Bucket: spec.Files, Writes: true, Chunks: true}}, references.HolderUses()...),
		Keys:         []runtime.Key{{Bucket: wire.BucketFiles, Key: chunkKey("*", "*"), Writes: true}},
		Tasks:        []func(context.Context){references.Collector(deps.Log, f.collect)},
		AfterRestore: f.restartRetention,
		Ops: []runtime.Op{
			runtime.NewOp[wire.Page, wire.Files](runtime.Op{
				Name: "list", Description: "lists the stored files with their names and users, in pages", Codes: []wire.Code{wire.CorruptRecord},
				Command: spec.Command{Lists: "sha256", Timeout: 30 * time.Second},
			}, f.list),
			runtime.NewOp[struct{}, wire.FileStatus](runtime.Op{
				Name: "status", Description: "shows a file's size, and how much of it is stored", IDs: file,
				Codes: []wire.Code{wire.FileNotFound, wire.CorruptRecord}, Command: spec.Command{Examples: []string{"SHA256"}},
			}, f.status),
			runtime.NewOp[wire.FileBegin, wire.FileStatus](runtime.Op{
				Name: "begin", Description: "starts or resumes an upload", IDs: file, Changes: true, NoTrigger: true, Command: hidden,
				Codes: []wire.Code{wire.DigestMismatch, wire.CorruptRecord, wire.Contended},
			}, f.begin),
			runtime.NewOp[wire.Raw, wire.FileStatus](runtime.Op{
				Name: "put", Description: "uploads the next chunk of a file", IDs: []string{"sha256", "chunk"}, Changes: true, NoTrigger: true, Command: hidden,
				Codes: []wire.Code{wire.FileNotFound, wire.DigestMismatch, wire.CorruptRecord, wire.Contended},
			}, f.putChunkOrPart),
			runtime.NewOp[wire.FileRemove, wire.FileRemoved](runtime.Op{
				Name: "remove", Description: "deletes a file now, instead of a day after its last use", IDs: file, Changes: true, NoTrigger: true,
				Codes: []wire.Code{wire.InUse, wire.CorruptRecord, wire.Contended},
				Command: spec.Command{
					Examples: []string{"SHA256"}, Timeout: 30 * time.Second,
					Help: map[string]string{"force": "Remove the file even if it is in use: to upload it again, or to give up a rollback to it."},
				},
			}, f.remove),
			runtime.NewOp[struct{}, wire.Raw](runtime.Op{
				Name: "fetch", Description: "sends a hive one chunk of a file that its declaration names", IDs: []string{"hive", "sha256", "chunk"}, Private: true,
				Codes: []wire.Code{wire.NotDeclared, wire.FileNotFound, wire.CorruptRecord},
			}, f.fetch),
		},
	}
}

func checkDigest(digest string) error {
	if !agentconfig.ValidDigest(digest) {
		return wire.Invalid("sha256", "a file is named by its SHA-256, as 64 lower-case hexadecimal digits")
	}
	return nil
}

// parseIndex parses the number of a chunk.
func parseIndex(text string) (int64, error) {
	index, err := strconv.ParseInt(text, 10, 64)
	if err != nil || index >= wire.FileMax/wire.FileChunk || strconv.FormatInt(index, 10) != text {
		return 0, wire.Invalid("chunk", "chunk must be a number from 0 to %d", wire.FileMax/wire.FileChunk-1)
	}
	return index, nil
}

func notFound(digest string) error {
	return wire.Errorf(wire.FileNotFound, "file %.12s is not stored; upload it with muster apply or muster file upload", digest)
}

// read returns the record of a file that exists, even if its upload is incomplete.
func (f *function) read(ctx context.Context, digest string) (*record, error) {
	if err := checkDigest(digest); err != nil {
		return nil, err
	}
	stored, err := f.records.View(ctx, digest)
	if err == nil && !stored.Doc.exists() {
		err = notFound(digest)
	}
	return stored.Doc, err
}

func (f *function) status(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	file, err := f.read(ctx, r.IDs[0])
	if err != nil {
		return nil, err
	}
	return file.status(r.IDs[0]), nil
}

func (f *function) digests(ctx context.Context) ([]string, error) {
	keys, err := f.records.Keys(ctx)
	return slices.DeleteFunc(keys, func(key string) bool { return !agentconfig.ValidDigest(key) }), err
}

func (f *function) list(ctx context.Context, r *runtime.Request[wire.Page]) (any, error) {
	limit, err := runtime.CheckPage(r.Body, 1)
	if err != nil {
		return nil, err
	}
	digests, err := f.digests(ctx)
	if err != nil {
		return nil, err
	}
	var page wire.Files
	digests, page.Next = runtime.CutPage(digests, r.Body.After, limit)
	page.Files, err = parallel.Map(ctx, digests, func(ctx context.Context, digest string) (wire.FileStatus, error) {
		stored, err := f.records.View(ctx, digest)
		if err != nil || !stored.Doc.exists() {
			return wire.FileStatus{}, err
		}
		return stored.Doc.status(digest), nil
	})
	page.Files = slices.DeleteFunc(page.Files, func(s wire.FileStatus) bool { return s.SHA256 == "" })
	if err != nil || len(page.Files) == 0 {
		return page, err
	}
	used, err := f.holders.ScanForCollection(ctx)
	for i := range page.Files {
		s := &page.Files[i]
		if err != nil { // the list must still work, and must not call a file unused
			s.UsedBy = "unknown: " + wire.AsError(err).Message
		} else if s.UsedBy = used.Users(s.SHA256); s.UsedBy != "" {
			s.UnusedSince = time.Time{}
		}
		if use := used[s.SHA256]; use != nil {
			s.Name = cmp.Or(s.Name, use.Path)
		}
	}
	return page, nil
}

// fetch relies on NATS permissions: only a hive may publish to the subject with its name.
func (f *function) fetch(ctx context.Context, r *runtime.Request[struct{}]) (any, error) {
	hive, digest := r.IDs[0], r.IDs[1]
	index, err := parseIndex(r.IDs[2])
	if err != nil {
		return nil, err
	}
	if err := f.access.Check(ctx, hive, digest); err != nil {
		return nil, err
	}
	file, err := f.read(ctx, digest)
	switch {
	case err != nil:
		return nil, err
	case !file.Complete:
		return nil, wire.Errorf(wire.FileNotFound, "the upload of file %.12s is incomplete; run muster apply again", digest)
	case index*wire.FileChunk >= file.Size:
		return nil, wire.Invalid("chunk", "the stored file has only %d bytes", file.Size)
	}
	if err := f.reads.Acquire(ctx, 1); err != nil {
		return nil, wire.Errorf(wire.Busy, "too many hives are downloading from this replica")
	}
	defer f.reads.Release(1)
	chunk, err := f.bucket.ReadChunk(ctx, chunkKey(file.Upload, r.IDs[2]))
	if err == nil && chunk == nil {
		err = wire.Errorf(wire.FileNotFound, "chunk %d of file %.12s is missing; remove the file with muster file remove --force, and apply again", index, digest)
	}
	if err == nil {
		chunk, err = cutRange(chunk, r.Header[wire.HeaderRange])
	}
	return wire.Raw(chunk), err
}
