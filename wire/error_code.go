package wire

// Code identifies the kind of error in a reply; it is the JSON field "error_code". Callers should
// branch on the code, never on the message. The constants below are the complete list, apart from
// the codes of custom functions. Their comments refer to the keys of [Error.Details].
type Code string

// General error codes, and those of the declare function.
const (
	// InvalidRequest means that the request is malformed. Details["field"] names the invalid field.
	InvalidRequest Code = "InvalidRequest"
	// UnsupportedAPIVersion means that [HeaderAPIVersion] is neither 1 nor 2.
	UnsupportedAPIVersion Code = "UnsupportedApiVersion"
	// AgentDestroyed means that the request would change a destroyed agent. Use declare.create to
	// reuse the agent's name.
	AgentDestroyed Code = "AgentDestroyed"
	// HiveNotDeclared means that the hive has no declaration.
	HiveNotDeclared Code = "HiveNotDeclared"
	// AgentNotDeclared means that the agent is not declared, and the request cannot add it: the
	// request either gives the agent no state, or sets the field Existing, which forbids adding.
	AgentNotDeclared Code = "AgentNotDeclared"
	// RevisionMismatch means that the request's precondition IfRevision is not the current
	// revision, which is in Details["revision"].
	RevisionMismatch Code = "RevisionMismatch"
	// RevisionNotFound means that the requested revision is not one of this hive's, or that it or
	// its predecessor is no longer stored. declare.undo needs both to find out what the revision
	// changed.
	RevisionNotFound Code = "RevisionNotFound"
	// Overtaken means that declare.undo was rejected because an agent has changed again since the
	// revision to be undone.
	Overtaken Code = "Overtaken"
	// AgentsNotDestroyed means that declare.remove without Force found agents that are not
	// destroyed.
	AgentsNotDestroyed Code = "AgentsNotDestroyed"
	// RequestIDReused means that the [HeaderRequestID] was already used on this subject with a
	// different body.
	RequestIDReused Code = "RequestIdReused"
	// TooLarge means that a size limit was exceeded. Details has "size" and "limit", in bytes.
	TooLarge Code = "TooLarge"
	// CorruptRecord means that a stored value is unreadable. Details has its "bucket", "key" and
	// "revision".
	CorruptRecord Code = "CorruptRecord"
	// Internal means an unexpected error. The replica that replied logs the cause, with
	// [ErrorBody.RequestID] as request_id.
	Internal Code = "Internal"
	// Busy means that Muster or JetStream is overloaded. It is retryable.
	Busy Code = "Busy"
	// Contended means that the write kept conflicting with other writers until the deadline. It is
	// retryable.
	Contended Code = "Contended"
	// Unavailable means that Muster cannot use NATS or JetStream, or cannot reach a server that the
	// request needs. Details["reason"] may give the cause, such as [NotConnected]. It is retryable.
	Unavailable Code = "Unavailable"
	// DeadlineExceeded means that the request did not finish in time. Details["outcome"] states
	// whether the change may have been applied; see [NotApplied]. It is retryable.
	DeadlineExceeded Code = "DeadlineExceeded"
)

// Error codes of the join function. The first rack is initialized with join.initialize. Each later
// rack performs a "multirack join", from join.start to join.complete.
const (
	// RackNotFound means that no rack has this name.
	RackNotFound Code = "RackNotFound"
	// MultirackJoinPendingConfigUpdate means that the join cannot complete yet, because the sleds
	// have not stored the latest network config. It is retryable.
	MultirackJoinPendingConfigUpdate Code = "MultirackJoinPendingConfigUpdate"
	// MultirackJoinGenerationUnavailable means that the join is complete, but the generation of its
	// network config was not recorded.
	MultirackJoinGenerationUnavailable Code = "MultirackJoinGenerationUnavailable"
	// MultirackJoinNotStarted means that join.complete was sent before join.start.
	MultirackJoinNotStarted Code = "MultirackJoinNotStarted"
	// MultirackJoinInProgress means that the rack is joining, completing its join or being reset.
	MultirackJoinInProgress Code = "MultirackJoinInProgress"
	// MultirackJoinCompleted means that the rack has already joined.
	MultirackJoinCompleted Code = "MultirackJoinCompleted"
	// MultirackJoinFailed means that the join has failed. Send join.reset to start over.
	MultirackJoinFailed Code = "MultirackJoinFailed"
	// MembershipChangeNoLongerAllowed means that a request tried to correct the list of member
	// sleds during a join or a change of members, after the sleds had begun to commit to the
	// earlier list. Use join.members once that join or change has ended.
	MembershipChangeNoLongerAllowed Code = "MembershipChangeNoLongerAllowed"
	// StillInitializing means that join.initialize is in progress for the rack.
	StillInitializing Code = "StillInitializing"
	// AlreadyInitialized means that the rack has already been initialized.
	AlreadyInitialized Code = "AlreadyInitialized"
	// InitializationFailed means that the rack's initialization has failed.
	InitializationFailed Code = "InitializationFailed"
	// ChangeInProgress means that join.members was sent during a change of the network config, or
	// join.configure during a change of members.
	ChangeInProgress Code = "ChangeInProgress"
	// NoSubnetLeft means that too few of the rack's 255 sled subnets remain. Subnets are never
	// reused.
	NoSubnetLeft Code = "NoSubnetLeft"
	// TooFewMembers means that too few sleds respond to recover the rack's secret from their
	// shares, or that none of the responding sleds would remain a member. It is retryable.
	TooFewMembers Code = "TooFewMembers"
	// RecordBehind means that a rack's sleds have a newer state than its record, as after a restore.
	// join.adopt updates the record.
	RecordBehind Code = "RecordBehind"
)

// Error codes of the resolve function.
const (
	// ServiceNotFound means that the service is not defined and has no registered backend.
	ServiceNotFound Code = "ServiceNotFound"
	// LeaseExpired means that the backend's lease has ended. If Details["taken"] is true, another
	// process has registered the backend's name.
	LeaseExpired Code = "LeaseExpired"
	// NotResolvedYet means that the service is defined, but its backends are not known yet. It is
	// retryable.
	NotResolvedYet Code = "NotResolvedYet"
	// TooStale means that the last known backends are older than [Lookup.MaxAge]. It is retryable.
	TooStale Code = "TooStale"
)

// Error codes of the rollout function.
const (
	// RolloutNotFound means that no rollout has this name.
	RolloutNotFound Code = "RolloutNotFound"
	// RolloutState means that the rollout's state does not allow the request, or that an
	// overlapping rollout is active. Details has "rollout" and "state".
	RolloutState Code = "RolloutState"
)

// Error codes of apps, and of the files and secrets that agents' configs refer to.
const (
	// AppNotFound means that no app has this name.
	AppNotFound Code = "AppNotFound"
	// AppState means that the app's state or owner does not allow the request.
	AppState Code = "AppState"
	// FileNotFound means that no file has this digest, or that its upload is incomplete.
	FileNotFound Code = "FileNotFound"
	// DigestMismatch means that the uploaded bytes do not have the file's digest. They were discarded.
	DigestMismatch Code = "DigestMismatch"
	// SecretNotFound means that no secret has this name, or that the version is no longer stored.
	SecretNotFound Code = "SecretNotFound"
	// InUse means that a file or secret cannot be removed, because a config refers to it.
	InUse Code = "InUse"
	// NotDeclared means that a hive requested a file or secret that its declaration does not name.
	NotDeclared Code = "NotDeclared"
)

// Error codes that concern custom functions.
const (
	// RecordNotFound means that a custom function has no record with this key, or that no dead
	// letter has this number.
	RecordNotFound Code = "RecordNotFound"
	// FunctionRunning means that registry.remove was rejected because the function has a replica.
	FunctionRunning Code = "FunctionRunning"
	// HopLimitExceeded is the code of a dead letter that ended a chain of sends and reactions longer
	// than [HopsMax].
	HopLimitExceeded Code = "HopLimitExceeded"
)

// Error codes that sleds return to the join function and to each other.
const (
	// NotCoordinator means that the sled is not the coordinator of this rack and epoch.
	NotCoordinator Code = "NotCoordinator"
	// AlreadyStarted means that the sled has already accepted a different request to start its sled agent.
	AlreadyStarted Code = "AlreadyStarted"
	// LastCommittedEpochMismatch means that the request builds on an epoch other than the one that
	// the sled last committed.
	LastCommittedEpochMismatch Code = "LastCommittedEpochMismatch"
	// WrongRack means that the sled belongs to another rack.
	WrongRack Code = "WrongRack"
	// StaleEpoch means that the sled already has a later epoch.
	StaleEpoch Code = "StaleEpoch"
	// EpochConflict means that the sled already has a different configuration for this epoch.
	EpochConflict Code = "EpochConflict"
	// NotPrepared means that the sled has no share for this epoch, has not committed an epoch that
	// the request requires, or belongs to no rack.
	NotPrepared Code = "NotPrepared"
	// NotMember means that the sled or the requester is not a member of the rack in this epoch.
	NotMember Code = "NotMember"
	// ShareMismatch means that a share cannot be decrypted, or does not match the epoch's
	// configuration.
	ShareMismatch Code = "ShareMismatch"
	// StaleGeneration means that the sled has a newer network config, or that it applied this
	// config on trial and has rolled it back. A join.confirm that arrives after the trial's
	// deadline also returns this code.
	StaleGeneration Code = "StaleGeneration"
	// GenerationConflict means that the sled already has a different network config with this
	// generation.
	GenerationConflict Code = "GenerationConflict"
)

type codeInfo struct {
	status    int  // HTTP-like
	retryable bool // the same request may succeed later
}

// codeInfos lists every code.
var codeInfos = map[Code]codeInfo{
	InvalidRequest:        {400, false},
	UnsupportedAPIVersion: {400, false},
	AgentDestroyed:        {400, false},
	HiveNotDeclared:       {404, false},
	AgentNotDeclared:      {404, false},
	RevisionMismatch:      {409, false},
	RevisionNotFound:      {404, false},
	Overtaken:             {409, false},
	AgentsNotDestroyed:    {409, false},
	RequestIDReused:       {409, false},
	TooLarge:              {413, false},
	CorruptRecord:         {500, false},
	Internal:              {500, false},
	Busy:                  {503, true},
	Contended:             {503, true},
	Unavailable:           {503, true},
	DeadlineExceeded:      {504, true},

	RackNotFound:                       {404, false},
	MultirackJoinPendingConfigUpdate:   {409, true},
	MultirackJoinGenerationUnavailable: {409, false},
	MultirackJoinNotStarted:            {409, false},
	MultirackJoinInProgress:            {409, false},
	MultirackJoinCompleted:             {409, false},
	MultirackJoinFailed:                {409, false},
	MembershipChangeNoLongerAllowed:    {409, false},
	StillInitializing:                  {409, false},
	AlreadyInitialized:                 {409, false},
	ChangeInProgress:                   {409, false},
	NoSubnetLeft:                       {409, false},
	TooFewMembers:                      {503, true},
	RecordBehind:                       {409, false},
	InitializationFailed:               {409, false},

	ServiceNotFound: {404, false},
	LeaseExpired:    {410, false},
	NotResolvedYet:  {503, true},
	TooStale:        {503, true},

	RolloutNotFound: {404, false},
	RolloutState:    {409, false},

	AppNotFound:    {404, false},
	AppState:       {409, false},
	FileNotFound:   {404, false},
	DigestMismatch: {400, false},
	SecretNotFound: {404, false},
	InUse:          {409, false},
	NotDeclared:    {403, false},

	RecordNotFound:   {404, false},
	FunctionRunning:  {409, false},
	HopLimitExceeded: {409, false},

	NotCoordinator:             {409, false},
	AlreadyStarted:             {409, false},
	LastCommittedEpochMismatch: {409, false},
	WrongRack:                  {409, false},
	StaleEpoch:                 {409, false},
	EpochConflict:              {409, false},
	NotPrepared:                {409, false},
	NotMember:                  {409, false},
	ShareMismatch:              {409, false},
	StaleGeneration:            {409, false},
	GenerationConflict:         {409, false},
}

// Codes returns a new map of every code to its [Code.Status].
func Codes() map[Code]int {
	m := make(map[Code]int, len(codeInfos))
	for c, info := range codeInfos {
		m[c] = info.status
	}
	return m
}

// Status returns the HTTP-like status of the code, or 500 for an unknown code.
func (c Code) Status() int {
	if info, ok := codeInfos[c]; ok {
		return info.status
	}
	return 500
}

// Retryable reports whether a request that failed with this code may succeed if it is sent again
// unchanged.
func (c Code) Retryable() bool { return codeInfos[c].retryable }
