"""Generate mutants of an exercise's solutions: copies with one small change each.

The operators are mutmut's, plus the omissions that learners make. mutmut's runner is not used,
because it mutates files and runs pytest, whereas a check takes a function or a class.
"""

import ast
import hashlib
import linecache
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

import libcst as cst
from libcst import matchers
from mutmut.mutation.mutators import mutation_operators

from kvcore.lab.checks.answers import Answer, right_answers

MUTANT_COUNT = 20
# mutmut's other operators mostly cause a TypeError on the first call, which any check detects.
MUTMUT_OPERATORS = {
    "assignment.augmented",
    "if_expression",
    "keyword",
    "name",
    "number",
    "operator",
    "operator.unary",
    "string.method.swap",
    "string.wrap",
}
IGNORED = matchers.Annotation() | matchers.Decorator() | matchers.Expr(matchers.SimpleString())
DELETABLE = (
    matchers.Expr()
    | matchers.Assign([matchers.AssignTarget(~matchers.Name() & ~matchers.Tuple())])
    | matchers.AugAssign()
    | matchers.Del()
    | matchers.Raise()
    | matchers.Break()
    | matchers.Continue()
)


@dataclass(frozen=True)
class Mutant:
    """A solution with one node replaced. The name has no line number, so other edits keep it."""

    name: str
    solution: Answer
    module: cst.Module
    original: cst.CSTNode
    replacement: cst.CSTNode

    def load(self, names: tuple[str, ...]) -> tuple[object, ...]:
        """Execute the mutant as a notebook cell, and return the values of `names`."""
        source = self.module.deep_replace(self.original, self.replacement).code
        file, namespace = f"<mutant of {self.solution.approach}>", {"__name__": __name__}
        linecache.cache[file] = (len(source), None, source.splitlines(keepends=True), file)
        exec(compile(source, file, "exec"), namespace)
        return tuple(namespace[name] for name in names)


def select_mutants(exercise_id: str) -> list[Mutant]:
    """Sample mutants by the hash of their names, so that a small edit replaces few of them."""
    mutants = [mutant for answer in right_answers(exercise_id) for mutant in mutate(answer)]
    mutants.sort(key=lambda mutant: hashlib.sha256(mutant.name.encode()).digest())
    return mutants[:MUTANT_COUNT]


def mutate(solution: Answer) -> Iterator[Mutant]:
    """Yield every mutant of the functions and classes in a solution."""
    # Unparsing drops comments and puts each statement on one line.
    module = cst.parse_module(ast.unparse(ast.parse(solution.source)))
    occurrences = Counter()
    for scope, statement, node in _walk(module, "", module):
        if scope == "__init__" and isinstance(node, cst.Assign):
            continue  # any check detects a missing attribute
        for replacement in _iter_replacements(node):
            before, after = (
                module.code_for_node(version).strip().splitlines()[0].removesuffix(":")
                for version in (statement, statement.deep_replace(node, replacement))
            )
            name = f"{solution.approach}.{scope}: {before} => {after}"
            occurrences[name] += 1
            suffix = f" #{occurrences[name]}" if occurrences[name] > 1 else ""
            yield Mutant(name + suffix, solution, module, node, replacement)


def _walk(
    node: cst.CSTNode, scope: str, statement: cst.CSTNode
) -> Iterator[tuple[str, cst.CSTNode, cst.CSTNode]]:
    """Yield each node with the name of its function or class, and its innermost statement."""
    if isinstance(node, cst.SimpleWhitespace) or matchers.matches(node, IGNORED):
        return
    if isinstance(node, cst.FunctionDef | cst.ClassDef):
        scope = node.name.value
    if isinstance(node, cst.BaseStatement | cst.ExceptHandler | cst.MatchCase):
        statement = node
    if scope:
        yield scope, statement, node
    if not isinstance(node, cst.Raise):  # checks ignore the wording of errors
        for child in node.children:
            yield from _walk(child, scope, statement)


def _iter_replacements(node: cst.CSTNode) -> Iterator[cst.CSTNode]:
    for node_type, name, operator in mutation_operators:
        if name in MUTMUT_OPERATORS and isinstance(node, node_type):
            yield from operator(node)
    yield from _iter_omissions(node)


def _iter_omissions(node: cst.CSTNode) -> Iterator[cst.CSTNode]:
    """Omit a statement, a branch, a condition, an exception type, a bound or a keyword argument."""
    match node:
        case cst.BaseSmallStatement() if matchers.matches(node, DELETABLE):
            yield cst.Pass()
        case cst.If():
            yield node.with_changes(test=cst.Name("False"))
        case cst.BooleanOperation():
            yield from (_replace_with_operand(node, side) for side in (node.left, node.right))
        case cst.ExceptHandler(type=cst.Tuple(elements=types)):
            yield from (node.with_changes(type=element.value) for element in types)
        case cst.Call(func=cst.Name("min" | "max"), args=[first, cst.Arg(keyword=None) as second]):
            for bound in (first, second):
                yield bound.value.with_changes(lpar=[cst.LeftParen()], rpar=[cst.RightParen()])
        case cst.Call():
            for omitted in (argument for argument in node.args if argument.keyword):
                yield node.with_changes(args=[kept for kept in node.args if kept is not omitted])


def _replace_with_operand(node: cst.BooleanOperation, operand: cst.BaseExpression) -> cst.CSTNode:
    return operand.with_changes(lpar=node.lpar or operand.lpar, rpar=node.rpar or operand.rpar)
