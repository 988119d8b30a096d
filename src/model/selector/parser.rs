//! Compiles a selector to a postfix program by the shunting-yard algorithm, without recursion.

use super::lexer::{Keyword, Lexer, Sign, Token, TokenKind};
use super::like::Pattern;
use super::{Arithmetic, Comparison, Literal, Op};

/// What is wrong, and at which byte.
#[derive(Clone, Copy, Debug)]
pub(super) struct ParseFault {
    pub(super) at: usize,
    pub(super) what: &'static str,
}

/// The type of a subexpression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Type {
    /// True, false or unknown.
    Condition,
    /// TRUE or FALSE: a condition and a value.
    Bool,
    Number,
    Text,
    /// A header: anything.
    Any,
}

#[derive(Clone, Copy, Debug)]
struct Operand {
    value_type: Type,
    at: usize,
}

/// An operator whose right operand is not complete.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Pending {
    Open,
    Or,
    And,
    Not,
    Compare(Comparison),
    /// A BETWEEN whose AND has not been read yet.
    BetweenLow {
        negated: bool,
    },
    BetweenHigh {
        negated: bool,
    },
    Arithmetic(Arithmetic),
    Negate,
    Plus,
}

impl Pending {
    /// How strongly the operator binds; a higher number binds more strongly.
    fn precedence(self) -> u8 {
        match self {
            Pending::Open => 0,
            Pending::Or => 1,
            Pending::And => 2,
            Pending::Not => 3,
            Pending::Compare(_) | Pending::BetweenLow { .. } | Pending::BetweenHigh { .. } => COMPARISON,
            Pending::Arithmetic(Arithmetic::Add | Arithmetic::Subtract) => 5,
            Pending::Arithmetic(_) => 6,
            Pending::Negate | Pending::Plus => 7,
        }
    }
}

/// The precedence of comparisons, and of BETWEEN, IN, LIKE and IS NULL.
const COMPARISON: u8 = 4;

const NOT_A_CONDITION: &str = "a condition is expected here";
const NOT_A_VALUE: &str = "a value is expected, and this is a condition";
const NOT_A_NUMBER: &str = "a number or a header is expected";

pub(super) fn parse(text: &str) -> Result<Box<[Op]>, ParseFault> {
    let mut parser = Parser { lexer: Lexer::new(text), ..Parser::default() };
    loop {
        parser.operand()?;
        if !parser.operator()? {
            break;
        }
    }
    Ok(parser.program.into())
}

#[derive(Debug)]
struct Parser<'a> {
    lexer: Lexer<'a>,
    program: Vec<Op>,
    /// The operands that the program so far leaves on its stack.
    operands: Vec<Operand>,
    /// The pending operators, each with its byte offset.
    pending: Vec<(Pending, usize)>,
}

impl Default for Parser<'_> {
    fn default() -> Self {
        Self { lexer: Lexer::new(""), program: vec![], operands: vec![], pending: vec![] }
    }
}

impl Parser<'_> {
    /// Parses an operand, with the signs, NOTs and opening parentheses before it.
    fn operand(&mut self) -> Result<(), ParseFault> {
        loop {
            let Token { at, kind } = self.lexer.next()?;
            let (op, value_type) = match kind {
                TokenKind::Keyword(Keyword::Not) => {
                    self.pending.push((Pending::Not, at));
                    continue;
                }
                TokenKind::Sign(Sign::Minus) => {
                    self.pending.push((Pending::Negate, at));
                    continue;
                }
                TokenKind::Sign(Sign::Plus) => {
                    self.pending.push((Pending::Plus, at));
                    continue;
                }
                TokenKind::Sign(Sign::Open) => {
                    self.pending.push((Pending::Open, at));
                    continue;
                }
                TokenKind::Name(name) => (Op::Field(name), Type::Any),
                TokenKind::Text(text) => (Op::Text(text), Type::Text),
                TokenKind::Int(number) => (Op::Int(number), Type::Number),
                TokenKind::Float(number) => (Op::Float(number), Type::Number),
                TokenKind::Keyword(Keyword::True) => (Op::Bool(true), Type::Bool),
                TokenKind::Keyword(Keyword::False) => (Op::Bool(false), Type::Bool),
                TokenKind::Keyword(Keyword::Null) => {
                    return Err(ParseFault { at, what: "test for NULL with IS NULL" });
                }
                TokenKind::End if self.program.is_empty() && self.pending.is_empty() => {
                    return Err(ParseFault { at, what: "the selector is empty" });
                }
                TokenKind::End => {
                    return Err(ParseFault { at, what: "the selector ends where a value is expected" });
                }
                TokenKind::Keyword(_) | TokenKind::Sign(_) => {
                    return Err(ParseFault { at, what: "a value is expected here" });
                }
            };
            self.program.push(op);
            self.operands.push(Operand { value_type, at });
            return Ok(());
        }
    }

    /// Parses what follows an operand, up to an operator that needs another operand. Returns `false` at the
    /// end of the selector.
    fn operator(&mut self) -> Result<bool, ParseFault> {
        loop {
            let Token { at, kind } = self.lexer.next()?;
            match kind {
                TokenKind::End => {
                    self.finish()?;
                    return Ok(false);
                }
                TokenKind::Sign(Sign::Close) => self.close(at)?,
                TokenKind::Sign(sign) => {
                    let operator =
                        binary(sign).ok_or(ParseFault { at, what: "an operator is expected here" })?;
                    self.push(operator, at)?;
                    return Ok(true);
                }
                TokenKind::Keyword(Keyword::Or) => {
                    self.push(Pending::Or, at)?;
                    return Ok(true);
                }
                TokenKind::Keyword(Keyword::And) => {
                    self.and(at)?;
                    return Ok(true);
                }
                TokenKind::Keyword(Keyword::Between) => {
                    self.push(Pending::BetweenLow { negated: false }, at)?;
                    return Ok(true);
                }
                TokenKind::Keyword(Keyword::Not) => {
                    if self.negated_predicate()? {
                        return Ok(true);
                    }
                }
                TokenKind::Keyword(Keyword::In) => self.in_list(false, at)?,
                TokenKind::Keyword(Keyword::Like) => self.like(false, at)?,
                TokenKind::Keyword(Keyword::Is) => self.is_null(at)?,
                _ => return Err(ParseFault { at, what: "an operator is expected here" }),
            }
        }
    }

    /// Parses the rest of `NOT BETWEEN`, `NOT IN` or `NOT LIKE`. Returns whether another operand follows.
    fn negated_predicate(&mut self) -> Result<bool, ParseFault> {
        let Token { at, kind } = self.lexer.next()?;
        match kind {
            TokenKind::Keyword(Keyword::Between) => {
                self.push(Pending::BetweenLow { negated: true }, at)?;
                Ok(true)
            }
            TokenKind::Keyword(Keyword::In) => self.in_list(true, at).map(|()| false),
            TokenKind::Keyword(Keyword::Like) => self.like(true, at).map(|()| false),
            _ => Err(ParseFault { at, what: "BETWEEN, IN or LIKE is expected after NOT" }),
        }
    }

    /// Carries out the operators that bind at least as strongly as `precedence`.
    fn reduce(&mut self, precedence: u8) -> Result<(), ParseFault> {
        while let Some((pending, at)) = self.pending.pop_if(|(top, _)| top.precedence() >= precedence.max(1))
        {
            self.apply(pending, at)?;
        }
        Ok(())
    }

    fn push(&mut self, operator: Pending, at: usize) -> Result<(), ParseFault> {
        self.reduce(operator.precedence())?;
        self.pending.push((operator, at));
        Ok(())
    }

    /// The AND of a BETWEEN, or one between conditions.
    fn and(&mut self, at: usize) -> Result<(), ParseFault> {
        self.reduce(COMPARISON + 1)?;
        if let Some((top, _)) = self.pending.last_mut()
            && let Pending::BetweenLow { negated } = *top
        {
            *top = Pending::BetweenHigh { negated };
            return Ok(());
        }
        self.push(Pending::And, at)
    }

    fn close(&mut self, at: usize) -> Result<(), ParseFault> {
        self.reduce(1)?;
        match self.pending.pop() {
            Some((Pending::Open, _)) => Ok(()),
            _ => Err(ParseFault { at, what: "this ) has no matching (" }),
        }
    }

    fn finish(&mut self) -> Result<(), ParseFault> {
        self.reduce(1)?;
        if let Some((_, at)) = self.pending.pop() {
            return Err(ParseFault { at, what: "this ( has no matching )" });
        }
        let whole = self.pop_operand();
        debug_assert!(self.operands.is_empty(), "the program leaves one value on its stack");
        condition(whole)
    }

    fn pop_operand(&mut self) -> Operand {
        self.operands.pop().expect("operands and operators alternate")
    }

    /// Checks the types of an operator's operands, and appends its step to the program.
    fn apply(&mut self, pending: Pending, at: usize) -> Result<(), ParseFault> {
        let right = self.pop_operand();
        let (op, value_type) = match pending {
            Pending::Open => return Err(ParseFault { at, what: "this ( has no matching )" }),
            Pending::BetweenLow { .. } => return Err(ParseFault { at, what: "BETWEEN needs an AND" }),
            Pending::Not => {
                condition(right)?;
                (Op::Not, Type::Condition)
            }
            Pending::Or | Pending::And => {
                condition(self.pop_operand())?;
                condition(right)?;
                (if pending == Pending::Or { Op::Or } else { Op::And }, Type::Condition)
            }
            Pending::Negate | Pending::Plus => {
                numeric(right)?;
                (if pending == Pending::Negate { Op::Negate } else { Op::Plus }, Type::Number)
            }
            Pending::Arithmetic(operator) => {
                numeric(self.pop_operand())?;
                numeric(right)?;
                (Op::Arithmetic(operator), Type::Number)
            }
            Pending::Compare(comparison) => {
                let left = self.pop_operand();
                comparable(comparison, left)?;
                comparable(comparison, right)?;
                (Op::Compare(comparison), Type::Condition)
            }
            Pending::BetweenHigh { negated } => {
                let low = self.pop_operand();
                let value = self.pop_operand();
                for operand in [value, low, right] {
                    comparable(Comparison::Less, operand)?;
                }
                (Op::Between { negated }, Type::Condition)
            }
        };
        let at =
            if matches!(pending, Pending::Not | Pending::Negate | Pending::Plus) { at } else { right.at };
        self.program.push(op);
        self.operands.push(Operand { value_type, at });
        Ok(())
    }

    /// Completes and returns the value on the left of IN, LIKE or IS NULL.
    fn predicate_of(&mut self) -> Result<Operand, ParseFault> {
        self.reduce(COMPARISON)?;
        let operand = self.pop_operand();
        value(operand)?;
        Ok(operand)
    }

    fn predicate(&mut self, op: Op, at: usize) {
        self.program.push(op);
        self.operands.push(Operand { value_type: Type::Condition, at });
    }

    fn is_null(&mut self, at: usize) -> Result<(), ParseFault> {
        self.predicate_of()?;
        let mut token = self.lexer.next()?;
        let negated = token.kind == TokenKind::Keyword(Keyword::Not);
        if negated {
            token = self.lexer.next()?;
        }
        if token.kind != TokenKind::Keyword(Keyword::Null) {
            return Err(ParseFault { at: token.at, what: "NULL is expected after IS" });
        }
        self.predicate(Op::IsNull { negated }, at);
        Ok(())
    }

    fn like(&mut self, negated: bool, at: usize) -> Result<(), ParseFault> {
        let operand = self.predicate_of()?;
        if !matches!(operand.value_type, Type::Any | Type::Text) {
            return Err(ParseFault { at: operand.at, what: "LIKE needs a string or a header on its left" });
        }
        let Token { at: pattern_at, kind: TokenKind::Text(text) } = self.lexer.next()? else {
            return Err(ParseFault { at, what: "LIKE needs a pattern in '...'" });
        };
        let escape = match self.lexer.take_keyword(Keyword::Escape)? {
            Some(at) => Some(self.escape(at)?),
            None => None,
        };
        let pattern = Pattern::parse(&text, escape).map_err(|what| ParseFault { at: pattern_at, what })?;
        self.predicate(Op::Like { negated, pattern }, at);
        Ok(())
    }

    fn escape(&mut self, at: usize) -> Result<char, ParseFault> {
        let fault = ParseFault { at, what: "ESCAPE needs one character in '...'" };
        let Token { kind: TokenKind::Text(text), .. } = self.lexer.next()? else { return Err(fault) };
        let mut chars = text.chars();
        match (chars.next(), chars.next()) {
            (Some(c), None) => Ok(c),
            _ => Err(fault),
        }
    }

    fn in_list(&mut self, negated: bool, at: usize) -> Result<(), ParseFault> {
        self.predicate_of()?;
        let open = self.lexer.next()?;
        if open.kind != TokenKind::Sign(Sign::Open) {
            return Err(ParseFault { at: open.at, what: "IN needs a list in parentheses" });
        }
        let mut list = Vec::new();
        loop {
            list.push(self.literal()?);
            let Token { at, kind } = self.lexer.next()?;
            match kind {
                TokenKind::Sign(Sign::Comma) => {}
                TokenKind::Sign(Sign::Close) => break,
                _ => return Err(ParseFault { at, what: ", or ) is expected in a list" }),
            }
        }
        self.predicate(Op::In { negated, list: list.into() }, at);
        Ok(())
    }

    fn literal(&mut self) -> Result<Literal, ParseFault> {
        let mut token = self.lexer.next()?;
        let negative = token.kind == TokenKind::Sign(Sign::Minus);
        if negative || token.kind == TokenKind::Sign(Sign::Plus) {
            token = self.lexer.next()?;
            return match token.kind {
                TokenKind::Int(number) => Ok(Literal::Int(if negative { -number } else { number })),
                TokenKind::Float(number) => Ok(Literal::Float(if negative { -number } else { number })),
                _ => Err(ParseFault { at: token.at, what: "a number is expected after a sign" }),
            };
        }
        match token.kind {
            TokenKind::Text(text) => Ok(Literal::Text(text)),
            TokenKind::Int(number) => Ok(Literal::Int(number)),
            TokenKind::Float(number) => Ok(Literal::Float(number)),
            TokenKind::Keyword(Keyword::True) => Ok(Literal::Bool(true)),
            TokenKind::Keyword(Keyword::False) => Ok(Literal::Bool(false)),
            _ => Err(ParseFault {
                at: token.at,
                what: "a list may contain only strings, numbers, TRUE and FALSE",
            }),
        }
    }
}

fn binary(sign: Sign) -> Option<Pending> {
    Some(match sign {
        Sign::Equal => Pending::Compare(Comparison::Equal),
        Sign::Unequal => Pending::Compare(Comparison::Unequal),
        Sign::Less => Pending::Compare(Comparison::Less),
        Sign::LessOrEqual => Pending::Compare(Comparison::LessOrEqual),
        Sign::Greater => Pending::Compare(Comparison::Greater),
        Sign::GreaterOrEqual => Pending::Compare(Comparison::GreaterOrEqual),
        Sign::Plus => Pending::Arithmetic(Arithmetic::Add),
        Sign::Minus => Pending::Arithmetic(Arithmetic::Subtract),
        Sign::Times => Pending::Arithmetic(Arithmetic::Multiply),
        Sign::Over => Pending::Arithmetic(Arithmetic::Divide),
        Sign::Open | Sign::Close | Sign::Comma => return None,
    })
}

fn condition(operand: Operand) -> Result<(), ParseFault> {
    match operand.value_type {
        Type::Condition | Type::Bool | Type::Any => Ok(()),
        Type::Number | Type::Text => Err(ParseFault { at: operand.at, what: NOT_A_CONDITION }),
    }
}

fn value(operand: Operand) -> Result<(), ParseFault> {
    match operand.value_type {
        Type::Condition => Err(ParseFault { at: operand.at, what: NOT_A_VALUE }),
        _ => Ok(()),
    }
}

fn numeric(operand: Operand) -> Result<(), ParseFault> {
    match operand.value_type {
        Type::Number | Type::Any => Ok(()),
        _ => Err(ParseFault { at: operand.at, what: NOT_A_NUMBER }),
    }
}

fn comparable(comparison: Comparison, operand: Operand) -> Result<(), ParseFault> {
    value(operand)?;
    let ordering = !matches!(comparison, Comparison::Equal | Comparison::Unequal);
    if ordering && operand.value_type == Type::Bool {
        return Err(ParseFault { at: operand.at, what: "TRUE and FALSE have no order" });
    }
    Ok(())
}
