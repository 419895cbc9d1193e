package fn

import "muster/internal/exact"

// Number is the text of a JSON number, such as "1234567890123456789", and is encoded as that number.
// A value of type any holds a Number where a float64 would change the number, and otherwise a float64.
// A field of this type keeps every number as it was written.
type Number = exact.Number
