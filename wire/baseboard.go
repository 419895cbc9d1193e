package wire

import (
	"cmp"
	"fmt"
	"strings"
)

// Baseboard identifies a sled by the part and serial number of its main board. Both must match
// [NamePattern], so the zero value is invalid. Decoding from JSON does not validate them; call
// [Baseboard.Check]. A Baseboard can be used as a map key.
type Baseboard struct {
	PartNumber   string `json:"part_number"`
	SerialNumber string `json:"serial_number"`
}

// NameError reports that a field of a [Baseboard] does not match [NamePattern]. It omits the value,
// to keep untrusted input out of replies and logs.
type NameError struct {
	// Field is the JSON name of the invalid field, such as "serial_number".
	Field string
}

// Error returns a message with the field's name and the pattern.
func (e *NameError) Error() string {
	return fmt.Sprintf("%s: must match %s", e.Field, NamePattern)
}

// ParseBaseboard parses the form "part:serial", such as "913-0000019:2FAKE003". Any error is a
// [*NameError]. Text without a colon is treated as having an empty serial number.
func ParseBaseboard(text string) (Baseboard, error) {
	part, serial, _ := strings.Cut(text, ":")
	b := Baseboard{PartNumber: part, SerialNumber: serial}
	if err := b.Check(); err != nil {
		return Baseboard{}, err
	}
	return b, nil
}

// Check validates the part number and then the serial number. It returns a [*NameError] for the
// first that is invalid.
func (b Baseboard) Check() error {
	if !ValidName(b.PartNumber) {
		return &NameError{Field: "part_number"}
	}
	if !ValidName(b.SerialNumber) {
		return &NameError{Field: "serial_number"}
	}
	return nil
}

// Compare orders baseboards by part number and then by serial number, bytewise. It returns -1, 0 or
// 1, for use with slices.SortFunc. Muster uses this order to list a rack's sleds, to choose the
// sled that leads the setup when a rack joins the cluster, and to assign subnets.
func (b Baseboard) Compare(other Baseboard) int {
	return cmp.Or(
		cmp.Compare(b.PartNumber, other.PartNumber),
		cmp.Compare(b.SerialNumber, other.SerialNumber),
	)
}

// String returns "part:serial", the form that [ParseBaseboard] accepts.
func (b Baseboard) String() string {
	return b.PartNumber + ":" + b.SerialNumber
}
