package wire

// LabelsMax is how many labels a hive may have.
const LabelsMax = 32

// Label is the body of declare.label. Keys and values are names. One that names nothing asks for the labels.
type Label struct {
	Labels map[string]string `json:"labels,omitempty"` // to set; others stay
	Remove []string          `json:"remove,omitempty"` // keys to take away
}

// Labelled is the reply of declare.label.
type Labelled struct {
	Hive     string            `json:"hive"`
	Revision uint64            `json:"revision"` // of the labels, not of the declaration; 0: there never were any
	Changed  bool              `json:"changed"`
	Labels   map[string]string `json:"labels"`
}

// LabelRecord is what a key of [BucketLabels] holds.
type LabelRecord struct {
	Labels map[string]string `json:"labels"`
}
