# Bash completion for muster. Load it with: source <(muster completion bash)
#
# `muster __complete -- WORDS...` prints one candidate for the last word per line, optionally with a
# tab and a description. It prints only ":files" if the word should be a file name.
_muster() {
	local words=("${COMP_WORDS[@]:0:COMP_CWORD+1}") line=${COMP_LINE:-} word prefix candidate
	if [[ $line ]]; then # COMP_WORDS is also split at = and :, so split the line only at whitespace
		line=${line:0:COMP_POINT}
		IFS=$' \t' read -ra words <<<"$line"
		[[ $line == *[[:space:]] ]] && words+=("")
	fi
	word=${words[${#words[@]} - 1]}
	# Bash replaces only the text after the last = or :, so that prefix is removed from candidates.
	prefix=${word%"${word##*[=:]}"}
	word=${word#"$prefix"}
	COMPREPLY=()
	while IFS=$'\t' read -r candidate _; do
		if [[ $candidate != :files ]]; then
			COMPREPLY+=("${candidate#"$prefix"}")
		elif [[ $word != @* ]]; then
			compopt -o default 2>/dev/null
		else # @FILE: complete the path after the @
			compopt -o nospace 2>/dev/null
			while IFS= read -r candidate; do
				[[ -d $candidate ]] && candidate+=/
				COMPREPLY+=("@$(printf %q "$candidate")")
			done < <(compgen -f -- "${word#@}")
		fi
	done < <("${words[0]/#\~/$HOME}" __complete -- "${words[@]:1}" 2>/dev/null)
}
complete -F _muster muster
