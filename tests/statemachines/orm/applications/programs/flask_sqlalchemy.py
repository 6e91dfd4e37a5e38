"""Forty requests in eight threads read and update one row."""

from concurrent.futures import ThreadPoolExecutor

from flask import Flask
from flask_sqlalchemy import SQLAlchemy

from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored

app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = sqlalchemy_url()
db = SQLAlchemy(app)


class Post(db.Model):
    id = db.Column(db.Integer, primary_key=True)
    likes = db.Column(db.Integer, default=0)


@app.post("/<int:number>/like")
def like(number):
    db.get_or_404(Post, number).likes = Post.likes + 1
    db.session.commit()
    return ""


with app.app_context():
    db.create_all()
    db.session.add(Post())
    db.session.commit()
with ThreadPoolExecutor(8) as pool:
    codes = list(pool.map(lambda _: app.test_client().post("/1/like").status_code, range(40)))
assert codes == [200] * 40
assert stored("SELECT likes FROM post") == [(40,)]
