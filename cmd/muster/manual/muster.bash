# Completion of muster for bash: source <(muster completion bash)
_muster() {
	local words=("${COMP_WORDS[@]:0:COMP_CWORD+1}") line=${COMP_LINE:-} word before offer
	if [[ $line ]]; then # bash cuts its words at = and :, too
		line=${line:0:COMP_POINT}
		IFS=$' \t' read -ra words <<<"$line"
		[[ $line == *[[:space:]] ]] && words+=("")
	fi
	word=${words[${#words[@]} - 1]}
	before=${word%"${word##*[=:]}"}
	word=${word#"$before"}
	COMPREPLY=()
	while IFS=$'\t' read -r offer _; do
		if [[ $offer != :files ]]; then
			COMPREPLY+=("${offer#"$before"}")
		elif [[ $word != @* ]]; then
			compopt -o default 2>/dev/null
		else
			compopt -o nospace 2>/dev/null
			while IFS= read -r offer; do
				[[ -d $offer ]] && offer+=/
				COMPREPLY+=("@$(printf %q "$offer")")
			done < <(compgen -f -- "${word#@}")
		fi
	done < <("${words[0]/#\~/$HOME}" __complete -- "${words[@]:1}" 2>/dev/null)
}
complete -F _muster muster
