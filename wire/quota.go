package wire

// SetQuota is the request of registry.quota.
type SetQuota struct {
	Bytes int64 `json:"bytes"` // up to which the function's bucket may grow; at least 1 MB
}

// Quota is the reply to registry.quota.
type Quota struct {
	Function string `json:"function"`
	Bytes    int64  `json:"bytes"`
}
