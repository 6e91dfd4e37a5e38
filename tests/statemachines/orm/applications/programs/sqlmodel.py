"""Related models are stored, joined and updated, and an open session sees the update."""

from sqlmodel import Field, Relationship, Session, SQLModel, create_engine, select

from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored


class Shop(SQLModel, table=True):
    id: int | None = Field(default=None, primary_key=True)
    city: str = Field(index=True)
    teas: list["Tea"] = Relationship()


class Tea(SQLModel, table=True):
    name: str = Field(primary_key=True)
    price: int
    shop_id: int | None = Field(default=None, foreign_key="shop.id")


engine = create_engine(sqlalchemy_url(), connect_args={"check_same_thread": False})
SQLModel.metadata.create_all(engine)
with Session(engine) as writer, Session(engine) as reader:
    writer.add(Shop(city="Oslo", teas=[Tea(name="Assam", price=4)]))
    writer.commit()
    prices = select(Tea.price).join(Shop).where(Shop.city == "Oslo")
    assert reader.exec(prices).all() == [4]
    writer.get_one(Tea, "Assam").price = 5
    writer.commit()
    assert reader.exec(prices).all() == [5]
assert stored("SELECT name, price FROM tea") == [("Assam", 5)]
